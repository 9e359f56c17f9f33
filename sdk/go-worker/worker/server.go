package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
)

// server is the state of one call of Serve, which outlives its attachments to the sidecar.
type server struct {
	Worker
	conn      *grpc.ClientConn
	itemSets  []*itemNames
	callbacks chan struct{} // a semaphore for Open and Close
	failures  failureLog
	warned    sync.Map // the messages of warnOnce

	// mu guards unreleased, and the state of all attachments, epochs and lanes. A frame is applied
	// under it as a whole, so no message starts between a new lease and a cancellation beside it.
	mu         sync.Mutex
	unreleased map[int][]*epoch // by partition
	health     *healthRun       // the latest
}

func newServer(settings Worker, conn *grpc.ClientConn) *server {
	settings.Monitor = cmp.Or(settings.Monitor, &Monitor{})
	return &server{
		Worker: settings, conn: conn,
		failures:  failureLog{logger: settings.Logger, topics: map[topic]map[string]*repeats{}},
		callbacks: make(chan struct{}, callbacksMax), unreleased: map[int][]*epoch{},
	}
}

// serve serves until stop ends, an epoch is stuck, or the sidecar refuses this worker permanently.
func (s *server) serve(stop context.Context) error {
	if s.Handle == nil && s.Open == nil && s.Concurrency != ByPartition {
		s.warnOnce("parti: Concurrency has no effect, because it applies only to messages and this worker has only items")
	}
	// The handover after stop needs the stream and the handlers, so their context outlives it.
	life, end := context.WithCancel(context.WithoutCancel(stop))
	defer end()
	defer s.failures.flush()
	defer s.awaitReleased()
	stop, giveUp := context.WithCancelCause(stop)
	defer giveUp(nil)
	go s.watch(life, giveUp)
	go s.failures.flushEvery(life, failureLogInterval)
	s.followItems(life, stop)
	err := s.keepAttached(life, stop)
	if cause := context.Cause(stop); err == nil && errors.Is(cause, ErrStuck) {
		return cause
	}
	return err
}

// keepAttached attaches again and again, until stop ends or the sidecar refuses this worker permanently.
func (s *server) keepAttached(life, stop context.Context) error {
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
		go names.failing.keepReporting(life, pb.NewWorkerClient(s.conn), set)
	}
	limit, cancel := context.WithTimeout(stop, itemListTimeout)
	defer cancel()
	for _, names := range s.itemSets {
		select {
		case <-names.listed:
		case <-limit.Done():
			if stop.Err() == nil {
				s.warnOnce("parti: the sets of items are not listed yet, so their items may start late")
			}
		}
	}
}

func (s *server) unreleasedEpochs() (epochs []*epoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, each := range s.unreleased {
		epochs = append(epochs, each...)
	}
	return epochs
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
