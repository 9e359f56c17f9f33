// Uses the entity server, or with an argument the client, and then asks goleak for goroutines.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
	"go.uber.org/goleak"
)

type Counter struct{ Count int }

var (
	counter = parti.NewKind[Counter]("Counter")
	add     = parti.NewTurn(counter, "add", func(t *parti.Turn[Counter], _ parti.None) (int, error) {
		t.State.Count++
		return t.State.Count, nil
	})
	read = parti.NewShared(counter, "read", func(s *parti.Shared[Counter], _ parti.None) (int, error) {
		return s.State.Count, nil
	})
	relay = parti.NewShared(counter, "relay", func(s *parti.Shared[Counter], _ parti.None) (int, error) {
		return read.Call(s.Context(), s, s.Key, parti.None{})
	})
	counts = parti.NewWatch(counter, "counts", func(s *parti.Shared[Counter], _ parti.None) (int, error) {
		return s.State.Count, nil
	})
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) > 1 {
		useClient()
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := parti.ServeContext(ctx, counter)
	stop()
	must(0, os.WriteFile("stopped", fmt.Append(nil, err, goleak.Find()), 0o600))
}

func useClient() {
	ctx, client := context.Background(), must(parti.NewClient(""))
	var calls, readers, reading sync.WaitGroup
	for range 20 {
		calls.Go(func() { must(add.Call(ctx, client, "a", parti.None{})) })
		calls.Go(func() { must(relay.Call(ctx, client, "a", parti.None{})) })
	}
	calls.Wait()
	lock := must(client.Lock(ctx, "report"))
	var ofEntity, ofLock error
	reading.Add(2)
	readers.Go(func() {
		for _, ofEntity = range counts.Call(ctx, client, "a", parti.None{}) {
			if ofEntity == nil {
				reading.Done()
			}
		}
	})
	readers.Go(func() {
		for _, ofLock = range client.Observe(ctx, "report") {
			if ofLock == nil {
				reading.Done()
			}
		}
	})
	reading.Wait()
	fmt.Println("open:", goleak.Find() != nil)

	must(0, client.Close())
	readers.Wait()
	select {
	case <-lock.Context().Done():
	case <-time.After(3 * time.Second): // well before it would expire
	}
	lost := errors.Is(context.Cause(lock.Context()), parti.ErrLockLost)
	fmt.Println("ended:", errors.Is(ofEntity, parti.ErrClosed), errors.Is(ofLock, parti.ErrClosed), lost)
	fmt.Println("leaks:", goleak.Find())
}
