package worker

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
)

// server is the state of one call of Serve, which outlives its attachments to the sidecar.
type server struct {
	Worker
	conn      *grpc.ClientConn
	itemSets  []*itemNames
	callbacks chan struct{} // a semaphore for Open and Close
	failures  atomic.Int64
	logAfter  atomic.Int64

	// mu guards unreleased, and the state of all attachments, epochs and lanes. A frame is applied
	// under it as a whole, so no message starts between a new lease and a cancellation beside it.
	mu         sync.Mutex
	unreleased map[int][]*epoch // by partition
}

func newServer(settings Worker, conn *grpc.ClientConn) *server {
	return &server{
		Worker: settings, conn: conn,
		callbacks: make(chan struct{}, callbacksMax), unreleased: map[int][]*epoch{},
	}
}

// serve attaches again and again, until stop ends or the sidecar refuses this worker permanently.
func (s *server) serve(stop context.Context) error {
	// The handover after stop needs the stream and the handlers, so their context outlives it.
	life, end := context.WithCancel(context.WithoutCancel(stop))
	defer end()
	defer s.awaitReleased()
	s.followItems(life, stop)
	pauses := reconnects()
	for stop.Err() == nil {
		a, began := newAttachment(life, s), time.Now()
		err := a.serve(stop)
		if errors.Is(err, ErrReplaced) {
			return err
		}
		if err == nil || stop.Err() != nil {
			break
		}
		if fromStatus(err).permanent() {
			return fromStatus(err)
		}
		if a.welcome != nil {
			pauses.since = began
		}
		pauses.retry(stop, s.Logger, "parti: the worker is not attached to its sidecar", fromStatus(err))
	}
	return nil
}

// followItems starts to follow the sets, and waits a while for their names. Until the worker has
// attached, its items run elsewhere.
func (s *server) followItems(life, stop context.Context) {
	for set, run := range s.sets {
		names := newItemNames(s, set, run)
		s.itemSets = append(s.itemSets, names)
		go names.follow(life)
	}
	limit, cancel := context.WithTimeout(stop, itemListTimeout)
	defer cancel()
	for _, names := range s.itemSets {
		select {
		case <-names.listed:
		case <-limit.Done():
		}
	}
}

// awaitReleased gives the epochs that were cut off some time to close.
func (s *server) awaitReleased() {
	var epochs []*epoch
	s.mu.Lock()
	for _, each := range s.unreleased {
		epochs = append(epochs, each...)
	}
	s.mu.Unlock()
	late := time.After(cutOffTimeout)
	for _, e := range epochs {
		select {
		case <-e.released:
		case <-late:
			s.Logger.Error("parti: application code still runs after its context has ended", "partition", e.partition)
			return
		}
	}
}

// predecessors returns the unreleased epochs that held the keys of an assignment. It needs s.mu.
func (s *server) predecessors(order *pb.Assign) []*epoch {
	found := slices.Clone(s.unreleased[int(order.Partition)])
	for _, ancestor := range order.Ancestors {
		for _, e := range s.unreleased[int(ancestor.Partition)] {
			if e.number < ancestor.Epoch {
				found = append(found, e)
			}
		}
	}
	return found
}

// logFailure logs a failure of a handler or of background work, at a limited rate.
func (s *server) logFailure(what string, err error, args ...any) {
	count, now, after := s.failures.Add(1), clock.Now(), s.logAfter.Load()
	if now >= after && s.logAfter.CompareAndSwap(after, now+failureLogInterval.Milliseconds()) {
		s.logError(what, err, append(args, "failures", count)...)
	}
}

func (s *server) logError(what string, err error, args ...any) {
	args = append(args, "error", fmt.Sprint(err))
	if crash, ok := err.(*panicked); ok {
		args = append(args, "stack", crash.stack)
	}
	s.Logger.Error(what, args...)
}

// panicked is the error of application code that has panicked or called runtime.Goexit.
type panicked struct {
	value any
	stack string
}

func newPanicked(recovered any) *panicked {
	if recovered == nil {
		recovered = "the goroutine has exited"
	}
	return &panicked{recovered, string(debug.Stack())}
}

func (p *panicked) Error() string { return fmt.Sprint("panic: ", p.value) }

// protect calls application code and returns its panic as an error. The call has a goroutine of its
// own, because runtime.Goexit, as in t.Fatal, cannot be recovered.
func protect(call func() error) (err error) {
	done := make(chan struct{})
	go func() {
		returned := false
		defer func() {
			if !returned {
				err = newPanicked(recover())
			}
			close(done)
		}()
		err, returned = call(), true
	}()
	<-done
	return err
}
