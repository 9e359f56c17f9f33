// Request and reply through parti with the Go module for workers, as nats_go does it with NATS.
//
//	worker_go                            answers with the payload, beside $PARTI_ADDRESS
//	worker_go ADDRESS CALLERS SECONDS    runs closed loops and prints their figures as JSON
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

const (
	partitions = 64
	warmUp     = 200
)

var payload = bytes.Repeat([]byte("x"), 256)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func echo(_ context.Context, m *worker.Message) ([]byte, error) { return m.Data, nil }

func send(client *worker.Client, number int) {
	must(client.Send(context.Background(), worker.Outgoing{Partition: new(number % partitions), Data: payload}))
}

// call gives the milliseconds of each request of one closed loop.
func call(client *worker.Client, number int, end time.Time) (took []float64) {
	for sent := time.Now(); sent.Before(end); number++ {
		send(client, number)
		after := time.Now()
		took = append(took, after.Sub(sent).Seconds()*1000)
		sent = after
	}
	return took
}

func measure(client *worker.Client, callers int, length time.Duration) map[string]float64 {
	for number := range warmUp {
		send(client, number)
	}
	took := make([][]float64, callers)
	begun := time.Now()
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() { took[caller] = call(client, caller, begun.Add(length)) })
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
	if len(os.Args) == 1 {
		w := worker.Worker{Handle: echo, Credits: 4096}
		must(0, w.Run())
		return
	}
	callers, length := must(strconv.Atoi(os.Args[2])), must(time.ParseDuration(os.Args[3]+"s"))
	must(0, json.NewEncoder(os.Stdout).Encode(measure(must(worker.NewClient(os.Args[1])), callers, length)))
}
