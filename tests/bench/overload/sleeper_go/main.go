// The Go workers and callers of the overload benchmark. The argument selects one:
//
//	partition, key   a worker with that concurrency
//	entities         a server of entities
//	send             a caller that sends messages with the module for workers
//	post, call       a caller that sends messages, or calls entities, over HTTP
//
// The callers speak the lines of `piped` in service.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go/parti"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

func sleep(seconds float64) {
	if seconds < 0 {
		os.Exit(1)
	}
	time.Sleep(duration(seconds))
}

func handle(_ context.Context, m *worker.Message) ([]byte, error) {
	sleep(must(strconv.ParseFloat(string(m.Data), 64)))
	return nil, nil
}

type state struct{ Calls int }

var sleeper = parti.NewKind[state]("Sleeper")

var work = parti.NewTurn(sleeper, "work", func(t *parti.Turn[state], seconds float64) (parti.None, error) {
	sleep(seconds)
	t.State.Calls++
	return parti.None{}, nil
})

type call struct {
	N       int
	Key     string
	Work    float64 `json:"work_s"`
	Timeout float64 `json:"timeout_s"`
}

func (c call) message() parti.Message {
	return parti.Message{Key: c.Key, Data: fmt.Append(nil, c.Work), Idempotent: c.Work < 0}
}

var outcomes = map[parti.Executed]string{parti.ExecutedNo: "not executed", parti.ExecutedUnknown: "unknown", parti.ExecutedYes: "failed"}

func makeCalls(send func(context.Context, call) (any, error)) {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c call
		must(0, input.Decode(&c))
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), duration(c.Timeout))
			defer cancel()
			end := map[string]any{"n": c.N, "outcome": "answered"}
			_, err := send(ctx, c)
			if failure, ok := errors.AsType[*parti.Error](err); ok {
				end["outcome"], end["detail"] = outcomes[failure.Executed], failure.Reason
			} else {
				must(0, err)
			}
			fmt.Printf("%s\n", must(json.Marshal(end)))
		}()
	}
}

func main() {
	switch os.Args[1] {
	case "partition":
		must(0, (&worker.Worker{Handle: handle}).Serve(context.Background()))
	case "key":
		must(0, (&worker.Worker{Handle: handle, Concurrency: worker.ByKey}).Serve(context.Background()))
	case "entities":
		must(0, parti.Serve(sleeper))
	case "send":
		client := must(worker.NewClient(""))
		makeCalls(func(ctx context.Context, c call) (any, error) { return client.Send(ctx, c.message()) })
	case "post":
		client := must(parti.NewClient(""))
		makeCalls(func(ctx context.Context, c call) (any, error) { return client.Send(ctx, c.message()) })
	case "call":
		client := must(parti.NewClient(""))
		makeCalls(func(ctx context.Context, c call) (any, error) { return work.Call(ctx, client, c.Key, c.Work) })
	}
}
