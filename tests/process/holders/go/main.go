// The Go holders of the table. programs.py describes their arguments and notes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-nats/consumer"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go/parti"
)

var (
	member = os.Getenv("PARTI_MEMBER")
	notes  = must(os.OpenFile(filepath.Join(os.Args[2], "notes"), os.O_WRONLY|os.O_APPEND, 0))
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func work(token int64, name any) {
	fmt.Fprintln(notes, member, "begin", token, name)
	for hold := filepath.Join(os.Args[2], "hold-"+member); ; time.Sleep(20 * time.Millisecond) {
		if _, err := os.Stat(hold); err != nil {
			break
		}
	}
	fmt.Fprintln(notes, member, "end", token, name)
}

type partition struct{ epoch int64 }

func (p partition) Handle(_ context.Context, m *worker.Message) ([]byte, error) {
	work(p.epoch, string(m.Data))
	return nil, nil
}

func (p partition) Close(graceful bool) error {
	if graceful {
		fmt.Fprintln(notes, member, "graceful", p.epoch, "Close")
	}
	return nil
}

func lock() {
	held := must(must(parti.NewClient("")).Lock(context.Background(), "lock", parti.WithTTL(3*time.Second)))
	for number := 0; number == 0 || number < 3 && held.Held(); number++ {
		work(held.Token, number)
	}
	must(0, held.Release())
}

func main() {
	w := worker.Worker{Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
		return partition{g.Epoch}, nil
	}}
	switch os.Args[1] {
	case "lock":
		lock()
		return
	case "consumer":
		js := must(jetstream.New(must(nats.Connect(os.Args[3]))))
		config := consumer.Config{Stream: "S", Subject: "S.one", Prefix: "app"}
		w.Each("set", func(ctx context.Context, item worker.Item) error {
			return consumer.Run(ctx, item, js, config, func(_ context.Context, record jetstream.Msg) error {
				work(item.Epoch, string(record.Data()))
				return nil
			})
		})
	}
	must(0, w.Run())
}
