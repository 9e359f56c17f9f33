// The twin of ../worker.py. Its slow handler ignores a cancellation.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

// A partition caches its keys' counters, by the names of their files.
type partition map[string]int

func (p partition) Handle(_ context.Context, m *worker.Message) ([]byte, error) {
	switch string(m.Data) {
	case "":
	case "slow":
		time.Sleep(500 * time.Millisecond)
	case "stream":
		for range 20 {
			if _, err := m.Write(make([]byte, 8192)); err != nil {
				return nil, err
			}
		}
	default:
		return nil, fmt.Errorf("no message: %.20s", m.Data)
	}
	file := fmt.Sprintf("%s/key-%x", os.Getenv("COUNTERS"), m.Key)
	if p[file] == 0 {
		saved, _ := os.ReadFile(file) // a new key has no file
		p[file], _ = strconv.Atoi(string(saved))
	}
	p[file]++
	count := []byte(strconv.Itoa(p[file]))
	return count, os.WriteFile(file, count, 0o600)
}

func (partition) Memory() ([]byte, error) { return make([]byte, 300_000), nil }

func (partition) Close(bool) error { return nil }

func main() {
	w := worker.Worker{
		Open:          func(context.Context, *worker.Grant) (worker.Partition, error) { return partition{}, nil },
		FollowsSplits: true,
		Prepare:       func(context.Context, int) (any, error) { return nil, nil },
		MemoryFormat:  "v1",
		HealthCheck:   func(context.Context) error { return nil },
	}
	if err := w.Run(); err != nil {
		log.Fatal(err)
	}
}
