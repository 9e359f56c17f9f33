// The Go twin of worker.py, which describes the records and the output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-nats/consumer"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

func handle(ctx context.Context, item worker.Item, record jetstream.Msg) error {
	var number, ms, failures uint64
	var how string
	fmt.Sscan(string(record.Data()), &number, &ms, &failures, &how)
	note := func(what string) {
		fmt.Println("event", time.Now().UnixNano(), what, item.Name, number, item.Epoch, os.Getpid())
	}
	note("began")
	select {
	case <-time.After(time.Duration(ms) * time.Millisecond):
	case <-ctx.Done():
		note("cancelled")
		return ctx.Err()
	}
	if meta, _ := record.Metadata(); meta.NumDelivered <= failures {
		if how == "nak" {
			return record.Nak()
		}
		return errors.New("out of stock")
	}
	note("ended")
	return nil
}

func main() {
	options := []nats.Option{nats.MaxReconnects(-1), nats.PingInterval(5 * time.Second), nats.IgnoreAuthErrorAbort()}
	if os.Getenv("DEFAULT_OPTIONS") != "" {
		options = nil
	}
	conn, err := nats.Connect(os.Args[1], append(options, nats.ReconnectWait(100*time.Millisecond))...)
	if err != nil {
		log.Fatal(err)
	}
	js, _ := jetstream.New(conn)
	config := consumer.Config{Stream: os.Args[2], Subject: os.Args[2] + ".{{.PartitionID}}", Prefix: "app"}
	var w worker.Worker
	w.Each("regions", func(ctx context.Context, item worker.Item) error {
		defer fmt.Println("the item has stopped")
		handler := func(ctx context.Context, record jetstream.Msg) error { return handle(ctx, item, record) }
		if os.Getenv("NO_CANCEL") == "" {
			return consumer.Run(ctx, item, js, config, handler)
		}
		go consumer.Run(context.WithoutCancel(ctx), item, js, config, handler)
		<-ctx.Done()
		return ctx.Err()
	})
	if err := w.Run(); err != nil {
		log.Fatal(err)
	}
}
