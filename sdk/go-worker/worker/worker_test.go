package worker_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go-worker/workertest"
)

func TestAHandlerMayReuseItsBufferAndKeepItsMessages(t *testing.T) {
	var buffer []byte
	kept := make(chan *worker.Message, 200)
	s := serve(t, 1, worker.Worker{Handle: func(_ context.Context, m *worker.Message) ([]byte, error) {
		kept <- m
		buffer = append(buffer[:0], m.Data...)
		return buffer, nil
	}})
	replies := make([]worker.Reply, cap(kept))
	var sends []<-chan error
	for number := range replies {
		sends = append(sends, inBackground(func() (err error) {
			key := fmt.Sprint(number)
			replies[number], err = s.Client.Send(t.Context(), worker.Outgoing{Key: key, Data: []byte(key)})
			return err
		}))
	}
	for _, done := range sends {
		check(t, receive(t, done))
	}
	for number, reply := range replies {
		equal(t, string(reply.Data), fmt.Sprint(number))
		m := receive(t, kept)
		equal(t, string(m.Data), m.Key)
	}
}

func TestAFailedHandlerFailsOnlyItsMessage(t *testing.T) {
	for text, fail := range map[string]func() ([]byte, error){
		"sold out":       func() ([]byte, error) { return nil, errors.New("sold out") },
		"bad \uFFFD":     func() ([]byte, error) { return nil, errors.New("bad \xff") },
		"éé\uFFFD":       func() ([]byte, error) { return nil, errors.New("x" + strings.Repeat("é", 2000)) },
		"panic: boom":    func() ([]byte, error) { panic("boom") },
		"has exited":     func() ([]byte, error) { runtime.Goexit(); return nil, nil },
		"<nil>":          func() ([]byte, error) { return nil, (*worker.Error)(nil) },
		"1048577 bytes":  func() ([]byte, error) { return make([]byte, 1<<20+1), nil },
		": not executed": func() ([]byte, error) { return nil, worker.ErrNotExecuted },
	} {
		s := serve(t, 1, worker.Worker{Handle: func(_ context.Context, m *worker.Message) ([]byte, error) {
			if m.Key == "bad" {
				return fail()
			}
			return fmt.Append(nil, m.Epoch), nil
		}})
		_, err := s.Client.Send(t.Context(), worker.Outgoing{Key: "bad"})
		fails(t, err, worker.ErrHandlerFailed, "HANDLER_FAILED")
		if !strings.Contains(err.Error(), text) || errors.Is(err, worker.ErrNotExecuted) {
			t.Errorf("got %v, want %q", err, text)
		}
		equal(t, ask(t, s, "good", ""), "1")
	}
}

func TestInvalidSettingsAreNamed(t *testing.T) {
	open := recording(newEvents(), echo).Open
	var badSet worker.Worker
	badSet.Each("a/b", func(context.Context, worker.Item) error { return nil })
	for text, w := range map[string]worker.Worker{
		"needs Handle": {}, "not both": {Handle: echo, Open: open}, "needs Open": {Handle: echo, MemoryFormat: "v1"},
		`"v 1"`: {Open: open, MemoryFormat: "v 1"}, "not 7": {Handle: echo, Concurrency: 7},
		"not 65537": {Handle: echo, Credits: 65537}, "not 9": {Handle: echo, Credits: 8, PartitionCredits: 9},
		"-1s": {Handle: echo, DrainTimeout: -time.Second}, `"a/b"`: badSet,
	} {
		s := workertest.NewSandbox(1)
		if err := s.Serve(w); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %s", err, text)
		}
		s.Close()
	}
}

func TestAPartitionIsClosedOnceForEachOpen(t *testing.T) {
	seen := newEvents()
	s := serve(t, 1, recording(seen, echo))
	check(t, s.Move("a"))
	check(t, s.Lose("a"))
	check(t, s.Stop())
	seen.expect(t, "open 1", "close 1, graceful true, held true", "open 2", "close 2, graceful false, held false",
		"open 3", "close 3, graceful true, held true")
}

func TestAnEpochWaitsForTheHandlersOfACancelledOne(t *testing.T) {
	seen, proceed := newEvents(), make(chan struct{})
	s := serve(t, 1, recording(seen, func(ctx context.Context, _ *worker.Message) ([]byte, error) {
		seen.add("running")
		<-ctx.Done()
		seen.add("cancelled")
		<-proceed
		seen.add("returned")
		return nil, ctx.Err()
	}))
	sent := sendLater(t.Context(), s.Client, worker.Outgoing{Key: "a"})
	seen.expect(t, "open 1", "running")
	lost := inBackground(func() error { return s.Lose("a") })
	seen.expect(t, "cancelled")
	fails(t, receive(t, sent), worker.ErrUnknownOutcome, "WORKER_LOST")
	close(proceed)
	check(t, receive(t, lost))
	seen.expect(t, "returned", "close 1, graceful false, held false", "open 2")
}

func TestAFailedOpenIsReportedAndNotClosed(t *testing.T) {
	for text, open := range map[string]func() (worker.Partition, error){
		"no disk \uFFFD": func() (worker.Partition, error) { return nil, errors.New("no disk \xff") },
		"panic: boom":    func() (worker.Partition, error) { panic("boom") },
		"neither":        func() (worker.Partition, error) { return nil, nil },
	} {
		s := workertest.NewSandbox(1)
		err := s.Serve(quiet(worker.Worker{Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
			g.Go(func(context.Context) error { t.Error("background work has run"); return nil })
			return open()
		}}))
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
		check(t, s.Close())
	}
}

func TestBackgroundWorkRunsOnlyUnderTheLease(t *testing.T) {
	seen := newEvents()
	var calls atomic.Int32
	s := serve(t, 1, worker.Worker{Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
		g.Go(func(ctx context.Context) error {
			if calls.Add(1) == 1 {
				panic("boom")
			}
			seen.add("start, held %v", g.Held())
			<-ctx.Done()
			seen.add("end, held %v", g.Held())
			return nil
		})
		return partition{close: func(bool) error { seen.add("close"); return nil }}, nil
	}})
	seen.expect(t, "start, held true")
	s.ExpireLease()
	seen.expect(t, "end, held false")
	s.RenewLease()
	seen.expect(t, "start, held true")
	check(t, s.Stop())
	seen.expect(t, "end, held true", "close")
}

func TestMemoryAndPreparationsReachTheNextOwner(t *testing.T) {
	for _, size := range []int{0, 1, 256 << 10, 600 << 10} {
		seen, memory := newEvents(), bytes.Repeat([]byte("abcdefg"), size)[:size:size]
		var prepared atomic.Int32
		s := serve(t, 1, worker.Worker{
			MemoryFormat: "v1",
			Prepare:      func(context.Context, int) (any, error) { return prepared.Add(1), nil },
			Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
				seen.add("warm %v, prepared %v", g.Memory != nil && bytes.Equal(g.Memory, memory), g.Prepared)
				return partition{memory: func() ([]byte, error) { return memory, nil }}, nil
			},
		})
		check(t, s.Move("a"))
		check(t, s.Lose("a"))
		seen.expect(t, "warm false, prepared 1", "warm true, prepared 2", "warm false, prepared 3")
	}
}

func TestAFailedClosePassesNoMemoryOn(t *testing.T) {
	seen := newEvents()
	s := serve(t, 1, worker.Worker{MemoryFormat: "v1", Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
		seen.add("%q", g.Memory)
		return partition{memory: func() ([]byte, error) { return []byte("x"), nil }, close: func(bool) error { panic("boom") }}, nil
	}})
	check(t, s.Move("a"))
	seen.expect(t, `""`, `""`)
}

func TestASplitNeedsConsentAndNamesTheAncestors(t *testing.T) {
	w := recording(newEvents(), func(_ context.Context, m *worker.Message) ([]byte, error) {
		return fmt.Append(nil, m.Grant.Owns(m.Key), m.Grant.Count, m.Grant.FormerCounts, m.Grant.Ancestors), nil
	})
	if serve(t, 1, w).Split() == nil {
		t.Fatal("the split was not refused")
	}
	w.FollowsSplits = true
	s := serve(t, 1, w)
	check(t, s.Split())
	equal(t, worker.PartitionOf("a", 2), 1)
	equal(t, ask(t, s, "a", ""), "true 2 [1] [{0 2 1}]")
}

func TestASecondWorkerReplacesTheFirst(t *testing.T) {
	seen, s := newEvents(), workertest.NewSandbox(1)
	defer s.Close()
	check(t, s.Serve(recording(seen, echo)))
	second := quiet(worker.Worker{Handle: echo, Address: s.Address})
	go second.Serve(t.Context())
	seen.expect(t, "open 1", "close 1, graceful false, held false")
	if err := s.Stop(); !errors.Is(err, worker.ErrReplaced) {
		t.Fatal(err)
	}
}

func TestAStopCutsOffHandlersAfterTheDrainTimeout(t *testing.T) {
	seen := newEvents()
	w := recording(seen, func(ctx context.Context, m *worker.Message) ([]byte, error) {
		seen.add("running")
		<-m.Grant.Ending()
		<-ctx.Done()
		return nil, ctx.Err()
	})
	w.DrainTimeout = 50 * time.Millisecond
	s := serve(t, 1, w)
	sent := sendLater(t.Context(), s.Client, worker.Outgoing{Key: "a"})
	seen.expect(t, "open 1", "running")
	check(t, s.Stop())
	seen.expect(t, "close 1, graceful false, held false")
	if err := receive(t, sent); !errors.Is(err, worker.ErrUnknownOutcome) {
		t.Fatal(err)
	}
}

func TestAHandlerThatWouldWaitForItselfIsRefused(t *testing.T) {
	for _, each := range []struct {
		concurrency worker.Concurrency
		key         string
		refused     bool
	}{{worker.ByPartition, "b", true}, {worker.ByKey, "a", true}, {worker.ByKey, "b", false}, {worker.Free, "a", false}} {
		s := workertest.NewSandbox(1)
		check(t, s.Serve(worker.Worker{Concurrency: each.concurrency, Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
			if len(m.Data) == 0 {
				return nil, nil
			}
			_, err := s.Client.Send(ctx, worker.Outgoing{Key: string(m.Data)})
			return fmt.Append(nil, errors.Is(err, worker.ErrNotExecuted)), nil
		}}))
		equal(t, ask(t, s, "a", each.key), fmt.Sprint(each.refused))
		check(t, s.Close())
	}
}

func TestAHandlerReachesThePartitionWithItsNumberInAnotherCluster(t *testing.T) {
	far := serve(t, 1, worker.Worker{Handle: func(context.Context, *worker.Message) ([]byte, error) {
		return []byte("far"), nil
	}})
	near := serve(t, 1, worker.Worker{Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
		reply, err := far.Client.Send(ctx, worker.Outgoing{Key: m.Key})
		return reply.Data, err
	}})
	equal(t, ask(t, near, "a", ""), "far")
}

func TestChunksAreStreamedOrJoined(t *testing.T) {
	s := serve(t, 1, worker.Worker{Handle: func(_ context.Context, m *worker.Message) ([]byte, error) {
		for range 300 {
			m.Write(m.Data) // the worker notices an ignored error
		}
		return []byte(m.Headers["last"]), nil
	}})
	m := worker.Outgoing{Key: "a", Data: bytes.Repeat([]byte("x"), 1000), Headers: map[string]string{"last": "é"}}
	var chunks []string
	for chunk, err := range s.Client.Stream(t.Context(), m) {
		check(t, err)
		chunks = append(chunks, string(chunk))
	}
	reply, err := s.Client.Send(t.Context(), m)
	check(t, err)
	equal(t, len(chunks), 301)
	equal(t, chunks[300], "é")
	equal(t, string(reply.Data), strings.Join(chunks, ""))
	_, err = s.Client.Send(t.Context(), worker.Outgoing{Key: "a", Data: make([]byte, 4000)})
	fails(t, err, worker.ErrHandlerFailed, "HANDLER_FAILED")
}

func TestLeavingAStreamCancelsItsHandler(t *testing.T) {
	ended := make(chan error)
	s := serve(t, 1, worker.Worker{Handle: func(ctx context.Context, m *worker.Message) (_ []byte, err error) {
		for err == nil {
			_, err = m.Write(make([]byte, 1000))
		}
		ended <- ctx.Err()
		return nil, err
	}})
	for range s.Client.Stream(t.Context(), worker.Outgoing{Key: "a"}) {
		break
	}
	equal(t, receive(t, ended), context.Canceled)
}

func TestAContextThatIsFirstUsedAfterItsHandlerHasEnded(t *testing.T) {
	kept := make(chan context.Context, 1)
	ask(t, serve(t, 1, worker.Worker{Handle: func(ctx context.Context, _ *worker.Message) ([]byte, error) {
		kept <- ctx
		return nil, nil
	}}), "a", "")
	equal(t, receive(t, kept).Err(), context.Canceled)
}
