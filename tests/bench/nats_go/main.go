// Request and reply over NATS with its Go client, as nats_python.py does it with nats-py.
//
//	nats_go URL                    answers with the payload until its input ends
//	nats_go URL CALLERS SECONDS    runs closed loops and prints their figures as JSON
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	subject = "echo.go"
	warmUp  = 200
	timeout = 30 * time.Second
)

var payload = bytes.Repeat([]byte("x"), 256)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func respond(conn *nats.Conn) {
	must(conn.Subscribe(subject, func(message *nats.Msg) { check(message.Respond(message.Data)) }))
	check(conn.Flush())
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
}

// call gives the milliseconds of each request of one closed loop.
func call(conn *nats.Conn, end time.Time) (took []float64) {
	for sent := time.Now(); sent.Before(end); {
		must(conn.Request(subject, payload, timeout))
		after := time.Now()
		took = append(took, after.Sub(sent).Seconds()*1000)
		sent = after
	}
	return took
}

func measure(conn *nats.Conn, callers int, length time.Duration) map[string]float64 {
	for range warmUp {
		must(conn.Request(subject, payload, timeout))
	}
	took := make([][]float64, callers)
	begun := time.Now()
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() { took[caller] = call(conn, begun.Add(length)) })
	}
	running.Wait()
	seconds := time.Since(begun).Seconds()
	all := slices.Concat(took...)
	slices.Sort(all)
	return map[string]float64{
		"per_second": float64(len(all)) / seconds,
		"p50_ms":     all[len(all)/2],
		"p99_ms":     all[len(all)*99/100],
	}
}

func main() {
	conn := must(nats.Connect(os.Args[1]))
	defer conn.Close()
	if len(os.Args) == 2 {
		respond(conn)
		return
	}
	callers, length := must(strconv.Atoi(os.Args[2])), must(time.ParseDuration(os.Args[3]+"s"))
	check(json.NewEncoder(os.Stdout).Encode(measure(conn, callers, length)))
}
