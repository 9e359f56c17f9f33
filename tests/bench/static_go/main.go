// The Go reader of static_rate.py: `app plain|batched|static STEP STREAM`.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-nats/consumer"
	"github.com/parti-dev/parti/sdk/go-nats/subjects"
)

func main() {
	way, step, stream := os.Args[1], must(strconv.Atoi(os.Args[2])), os.Args[3]
	conn := must(nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1), nats.PingInterval(5*time.Second), nats.IgnoreAuthErrorAbort()))
	ctx, js, name, count := context.Background(), must(jetstream.New(conn)), fmt.Sprint("c", os.Getpid()), 0
	handle := func() error {
		if count++; count%step == 0 {
			var used syscall.Rusage
			syscall.Getrusage(syscall.RUSAGE_SELF, &used)
			fmt.Println(count, time.Now().UnixNano(), used.Utime.Nano()+used.Stime.Nano())
		}
		return nil
	}
	switch {
	case way == "static" && stream == "":
		template := must(subjects.New("core.{{key}}.{{partition}}", 1, 0))
		log.Fatal(consumer.SubscribeStatic(ctx, conn, template, func(context.Context, *nats.Msg) error { return handle() }))
	case way == "static":
		template := must(subjects.New(stream+".{{key}}.{{partition}}", 1, 0))
		log.Fatal(consumer.RunStatic(ctx, js, template, stream, name, func(context.Context, jetstream.Msg) error { return handle() }))
	case stream == "":
		must(conn.Subscribe("core.*.0", func(*nats.Msg) { handle() }))
		select {}
	}
	config := jetstream.ConsumerConfig{Durable: name, FilterSubject: stream + ".*.0"}
	if way == "plain" {
		config.MaxAckPending, config.AckWait = 1, 3*time.Second
	}
	records := must(must(js.CreateConsumer(ctx, stream, config)).Messages())
	for {
		record := must(records.Next())
		handle()
		record.Ack()
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
