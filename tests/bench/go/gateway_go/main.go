// Server and load generator of tests/bench/gateway.py.
//
//	gateway_go serve                                answers requests and echoes WebSockets on $PORT
//	gateway_go requests ADDRESS IN_FLIGHT SECONDS   prints the number of requests
//	gateway_go streams ADDRESS IN_FLIGHT SECONDS    the same for POSTs that get short event streams
//	gateway_go sockets ADDRESS OPEN BUSY SECONDS    prints "open", waits for a line, then prints
//	                                                the number of echoed messages
//
// A failed request or a closed WebSocket ends it with an error.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n"

var body = bytes.Repeat([]byte("x"), 256)

// One text frame of 100 bytes, with a mask of zeros.
var message = append([]byte{0x81, 0x80 | 100, 0, 0, 0, 0}, body[:100]...)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func serve(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprintf(w, "data: %s\n\n", body)
		w.(http.Flusher).Flush()
		return
	}
	if r.Header.Get("Upgrade") == "" {
		w.Header().Set("Content-Type", "text/plain")
		w.Write(body)
		return
	}
	connection, _, err := w.(http.Hijacker).Hijack()
	must(0, err)
	defer connection.Close()
	io.WriteString(connection, "HTTP/1.1 101 Switching Protocols\r\n"+upgrade+"\r\n")
	for frame := make([]byte, len(message)); ; connection.Write(frame) {
		if _, err := io.ReadFull(connection, frame); err != nil {
			return
		}
	}
}

func ask(connection net.Conn, reader *bufio.Reader, method string, key int64, headers string,
	status int) {
	const form = "%s /docs/key%d HTTP/1.1\r\nHost: a\r\nUser-Agent: bench\r\nAccept: */*\r\n%s\r\n"
	must(fmt.Fprintf(connection, form, method, key%10000, headers))
	response := must(http.ReadResponse(reader, nil))
	if text := must(io.ReadAll(response.Body)); response.StatusCode != status {
		log.Fatalf("%s: %s", response.Status, text)
	}
}

// repeat calls `step` in `count` goroutines until the time is over, and returns the number of calls.
func repeat(count int, seconds float64, step func(index int, call int64)) int64 {
	var calls atomic.Int64
	var group sync.WaitGroup
	began := time.Now()
	for index := range count {
		group.Go(func() {
			for time.Since(began).Seconds() < seconds {
				step(index, calls.Add(1))
			}
		})
	}
	group.Wait()
	return calls.Load()
}

// each calls `step` for every index below `count`, 128 at a time.
func each(count int, step func(index int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	for range 128 {
		group.Go(func() {
			for index := int(next.Add(1)) - 1; index < count; index = int(next.Add(1)) - 1 {
				step(index)
			}
		})
	}
	group.Wait()
}

func echo(connection net.Conn) {
	must(connection.Write(message))
	frame := make([]byte, len(message))
	if must(io.ReadFull(connection, frame)); !bytes.Equal(frame, message) {
		log.Fatalf("not an echo: %q", frame)
	}
}

func main() {
	mode := os.Args[1]
	if mode == "serve" {
		log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(serve)))
	}
	connections := make([]net.Conn, must(strconv.Atoi(os.Args[3])))
	readers := make([]*bufio.Reader, len(connections))
	seconds := must(strconv.ParseFloat(os.Args[len(os.Args)-1], 64))
	each(len(connections), func(index int) {
		connections[index] = must(net.Dial("tcp", os.Args[2]))
		readers[index] = bufio.NewReaderSize(connections[index], 512)
		if mode == "sockets" {
			ask(connections[index], readers[index], "GET", int64(index), upgrade, 101)
		}
	})
	if mode != "sockets" {
		method := map[string]string{"requests": "GET", "streams": "POST"}[mode]
		fmt.Println(repeat(len(connections), seconds, func(index int, call int64) {
			ask(connections[index], readers[index], method, call, "", 200)
		}))
		return
	}
	fmt.Println("open")
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	busy := must(strconv.Atoi(os.Args[4]))
	messages := repeat(busy, seconds, func(index int, _ int64) { echo(connections[index]) })
	each(len(connections), func(index int) { echo(connections[index]) })
	fmt.Println(messages)
}
