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
	"github.com/parti-dev/parti/sdk/go-nats/consumer"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

// consume handles the orders of one region until the region leaves this pod or the lease expires.
func consume(ctx context.Context, js jetstream.JetStream, region worker.Item) error {
	logger := slog.With("region", region.Name, "epoch", region.Epoch)
	logger.Info("started")
	defer logger.Info("stopped")
	config := consumer.Config{Stream: "ORDERS", Subject: "orders." + region.Name, Durable: region.Name}
	return consumer.Run(ctx, region, js, config, func(_ context.Context, order jetstream.Msg) error {
		logger.Info("handled", "order", string(order.Data())) // save it here, fenced by region.Epoch
		return nil
	})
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
	conn := must(nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1),
		nats.PingInterval(5*time.Second), nats.IgnoreAuthErrorAbort()))
	defer conn.Close()
	config := jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.*"}}
	js := must(jetstream.New(conn))
	must(js.CreateOrUpdateStream(ctx, config))

	var w worker.Worker
	w.Each("regions", func(ctx context.Context, region worker.Item) error { return consume(ctx, js, region) })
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
