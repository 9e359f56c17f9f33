// The Go twin of the kind "sdk" of ../loading_worker.py. Its argument is the same folder.
package main

import (
	"context"
	"log"
	"os"
	"path/filepath"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

func reach(step string, number int) {
	if fatal, _ := os.ReadFile(filepath.Join(os.Args[1], "fatal")); number == 3 && string(fatal) == step {
		os.Exit(9)
	}
}

type partition struct{}

func (partition) Close(bool) error { return nil }

func (partition) Handle(_ context.Context, m *worker.Message) ([]byte, error) {
	reach("in_first_call", m.Partition)
	return []byte("ok"), nil
}

func main() {
	w := worker.Worker{
		Prepare: func(_ context.Context, number int) (any, error) {
			reach("preparing", number)
			return nil, nil
		},
		Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
			reach("starting", g.Partition)
			return partition{}, nil
		},
	}
	if err := w.Run(); err != nil {
		log.Fatal(err)
	}
}
