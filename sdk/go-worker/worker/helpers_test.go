package worker_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go-worker/workertest"
	"github.com/parti-dev/parti/sdk/go/parti"
)

const patience = 20 * time.Second

type handler = func(context.Context, *worker.Message) ([]byte, error)

func echo(_ context.Context, m *worker.Message) ([]byte, error) { return m.Data, nil }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func fails(t *testing.T, err, outcome error, reason string) {
	t.Helper()
	if !errors.Is(err, outcome) || parti.ReasonOf(err) != reason {
		t.Fatalf("got %v, want %v with %s", err, outcome, reason)
	}
}

func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatal("nothing has arrived")
	}
	return value
}

// events records what application code does, for a test that expects it in order.
type events chan string

func newEvents() events { return make(events, 1000) }

func (e events) add(format string, args ...any) { e <- fmt.Sprintf(format, args...) }

func (e events) expect(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for range want {
		got = append(got, receive(t, e))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
}

func quiet(w worker.Worker) worker.Worker {
	w.Logger = cmp.Or(w.Logger, slog.New(slog.DiscardHandler))
	return w
}

func serve(t *testing.T, partitions int, w worker.Worker) *workertest.Sandbox {
	t.Helper()
	sandbox := workertest.NewSandbox(partitions)
	t.Cleanup(func() { check(t, sandbox.Close()) })
	check(t, sandbox.Serve(quiet(w)))
	return sandbox
}

func ask(t *testing.T, s *workertest.Sandbox, key, data string) string {
	t.Helper()
	reply, err := s.Client.Send(t.Context(), worker.Outgoing{Key: key, Data: []byte(data)})
	check(t, err)
	return string(reply.Data)
}

func inBackground(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func sendLater(ctx context.Context, c *worker.Client, m worker.Outgoing) <-chan error {
	return inBackground(func() error { _, err := c.Send(ctx, m); return err })
}

// partition is a partition whose methods are functions.
type partition struct {
	handle handler
	close  func(graceful bool) error
	memory func() ([]byte, error)
}

func (p partition) Handle(ctx context.Context, m *worker.Message) ([]byte, error) {
	return p.handle(ctx, m)
}

func (p partition) Close(graceful bool) error {
	if p.close == nil {
		return nil
	}
	return p.close(graceful)
}

func (p partition) Memory() ([]byte, error) { return p.memory() }

// recording returns a worker that records when its partitions open and close.
func recording(seen events, handle handler) worker.Worker {
	return worker.Worker{Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
		seen.add("open %d", g.Epoch)
		return partition{handle: handle, close: func(graceful bool) error {
			seen.add("close %d, graceful %v, held %v", g.Epoch, graceful, g.Held())
			return nil
		}}, nil
	}}
}
