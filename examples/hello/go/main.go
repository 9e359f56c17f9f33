// The twin of ../app.py: counts visits per user, in the memory of the partition's owner.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

// visits has the counts of one partition. Its messages run one at a time, so it needs no lock.
type visits struct {
	grant  *worker.Grant
	counts map[string]int
}

func open(_ context.Context, g *worker.Grant) (worker.Partition, error) {
	fmt.Printf("partition %d of %d is mine (epoch %d)\n", g.Partition, g.Count, g.Epoch)
	return &visits{g, map[string]int{}}, nil
}

func (v *visits) Handle(_ context.Context, m *worker.Message) ([]byte, error) {
	v.counts[m.Key]++
	return fmt.Appendf(nil, "visit %d of %s", v.counts[m.Key], m.Key), nil
}

func (v *visits) Close(bool) error {
	fmt.Printf("partition %d goes elsewhere (epoch %d)\n", v.grant.Partition, v.grant.Epoch)
	return nil
}

func visit(user string) error {
	client, err := worker.NewClient("")
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	reply, err := client.Send(ctx, worker.Outgoing{Key: user})
	if err == nil {
		fmt.Printf("%s (epoch %d)\n", reply.Data, reply.Epoch)
	}
	return err
}

func main() {
	var err error
	if len(os.Args) > 1 {
		err = visit(os.Args[1])
	} else {
		w := worker.Worker{Open: open, FollowsSplits: true}
		err = w.Run()
	}
	if err != nil {
		log.Fatal(err)
	}
}
