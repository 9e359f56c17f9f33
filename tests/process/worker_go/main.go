// The Go twin of tests/process/worker.py, which writes the same notes, and a Go sender.
//
//	worker_go NOTES_FOLDER   serves; a payload is "ID ORDER [NUMBER]"
//	worker_go send           sends until its input ends, and prints each outcome as JSON
//	worker_go stream         reads a streamed reply of 300 chunks, and leaves an endless one
//
// Beside echo, sleep and hang, it knows the orders "chunks N", and "count", which returns the number
// of the partition's messages. That number is the memory of a warm move.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go/parti"
	"golang.org/x/sys/unix"
)

var (
	notes      *os.File
	executions atomic.Int64
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func boottime() int64 {
	var now unix.Timespec
	must(0, unix.ClockGettime(unix.CLOCK_BOOTTIME, &now))
	return now.Nano()
}

// partition has no lock, so that the race detector checks the order of its calls.
type partition struct{ count int }

func open(_ context.Context, g *worker.Grant) (worker.Partition, error) {
	if g.Prepared != g.Partition {
		return nil, fmt.Errorf("prepared %v", g.Prepared)
	}
	count, _ := strconv.Atoi(string(g.Memory)) // 0 without memory
	return &partition{count}, nil
}

func (p *partition) Memory() ([]byte, error) { return fmt.Append(nil, p.count), nil }

func (p *partition) Close(bool) error { p.count = -1; return nil }

func (p *partition) Handle(ctx context.Context, m *worker.Message) (_ []byte, err error) {
	entered, execution := boottime(), executions.Add(1)
	var name, order string
	var number int
	fmt.Sscan(string(m.Data), &name, &order, &number)
	fmt.Fprintln(notes, "enter", execution, entered, m.Partition, m.Epoch, name)
	defer func() { fmt.Fprintln(notes, "exit", execution, boottime()) }()
	switch p.count++; order {
	case "sleep":
		select {
		case <-time.After(time.Duration(number) * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case "hang":
		<-ctx.Done()
		return nil, ctx.Err()
	case "count":
		return p.Memory()
	case "chunks":
		for ; number > 0 && err == nil; number-- {
			_, err = m.Write(make([]byte, 1000))
		}
		return nil, err
	}
	return m.Data, nil
}

func send(client *worker.Client) {
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for number := 0; !stopped.Load(); number++ {
				name := fmt.Sprintf("go-%d:%d", caller, number)
				reply, err := client.Send(context.Background(), worker.Outgoing{Key: name, Data: []byte(name + " echo")})
				sent := map[string]any{"message": name, "sender": "go", "number": number, "in_order": false}
				switch sent["reason"] = parti.ReasonOf(err); {
				case err == nil && string(reply.Data) == name+" echo":
					sent["outcome"], sent["reason"], sent["epoch"] = "acknowledged", "OK", reply.Epoch
				case errors.Is(err, worker.ErrNotExecuted):
					sent["outcome"] = "refused"
				case errors.Is(err, worker.ErrUnknownOutcome):
					sent["outcome"] = "unknown"
				default:
					log.Fatalf("%s: got %q and %v", name, reply.Data, err)
				}
				fmt.Printf("%s\n", must(json.Marshal(sent)))
				time.Sleep(40 * time.Millisecond)
			}
		})
	}
	must(io.Copy(io.Discard, os.Stdin))
	stopped.Store(true)
	callers.Wait()
}

func stream(client *worker.Client) {
	ctx, count := context.Background(), 0
	for _, err := range client.Stream(ctx, worker.Outgoing{Key: "a", Data: []byte("endless chunks 1000000000")}) {
		must(0, err)
		break
	}
	for chunk, err := range client.Stream(ctx, worker.Outgoing{Key: "a", Data: []byte("finite chunks 300")}) {
		count += len(must(chunk, err))
	}
	fmt.Println(count)
}

func main() {
	if mode := map[string]func(*worker.Client){"send": send, "stream": stream}[os.Args[1]]; mode != nil {
		mode(must(worker.NewClient("")))
		return
	}
	name := fmt.Sprintf("%s-%d", os.Getenv("PARTI_MEMBER"), os.Getpid())
	notes = must(os.OpenFile(filepath.Join(os.Args[1], name+".notes"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
	w := worker.Worker{
		Open: open, Name: name, DrainTimeout: 5 * time.Second, MemoryFormat: "count",
		Prepare: func(_ context.Context, partition int) (any, error) { return partition, nil },
	}
	must(0, w.Run())
}
