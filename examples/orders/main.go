// Consumes the orders of each region from NATS JetStream, in exactly one pod at a time.
//
//	orders              serves the regions of this pod
//	orders eu us asia   adds regions
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

// consume handles the orders of one region until the region leaves this pod or the lease expires.
func consume(ctx context.Context, stream jetstream.Stream, region worker.Item) error {
	// The durable consumer keeps the position. With one unacknowledged order, a move cannot reorder.
	consumer, err := stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: region.Name, FilterSubject: "orders." + region.Name, MaxAckPending: 1, AckWait: 3 * time.Second,
	})
	if err != nil {
		return err // the worker logs it, and calls consume again after a pause
	}
	orders, err := consumer.Messages()
	if err != nil {
		return err
	}
	defer orders.Stop()
	logger := slog.With("region", region.Name, "epoch", region.Epoch)
	logger.Info("started")
	defer logger.Info("stopped")
	for {
		order, err := orders.Next(jetstream.NextContext(ctx))
		if err != nil {
			return err
		}
		if !region.Grant.Held() { // after a pause of the process, an order can arrive before ctx ends
			return order.Nak()
		}
		logger.Info("handled", "order", string(order.Data())) // save it here, fenced by region.Epoch
		if err := order.Ack(); err != nil {
			return err
		}
	}
}

func main() {
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stdout, nil)))
	ctx := context.Background()
	if len(os.Args) > 1 {
		regions := must(worker.NewClient("")).Items("regions")
		for _, name := range os.Args[1:] {
			check(regions.Add(ctx, worker.ItemSpec{Name: name}))
		}
		return
	}
	conn := must(nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1)))
	defer conn.Close()
	config := jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.*"}}
	stream := must(must(jetstream.New(conn)).CreateOrUpdateStream(ctx, config))

	var w worker.Worker
	w.Each("regions", func(ctx context.Context, region worker.Item) error { return consume(ctx, stream, region) })
	check(w.Run())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
