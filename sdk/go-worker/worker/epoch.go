package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// epoch is one epoch of one partition at this worker, from its assignment to its release.
//
//   - Open is called only after all earlier epochs of the same keys are released in this process,
//     including those of an attachment that has ended.
//   - Close is called exactly once for each Open that succeeded.
//   - The release is sent only when nothing of the epoch runs or will run.
type epoch struct {
	*attachment
	partition int
	number    uint64
	grant     *Grant
	arriving  *arrivingMemory // nil if no memory follows

	alive    context.Context // ends when the epoch is cut off or released
	cutOff   context.CancelFunc
	serving  context.Context // ends earlier, when the epoch is revoked: nothing starts afterwards
	revoke   context.CancelCauseFunc
	started  chan struct{}
	released chan struct{}
	work     sync.WaitGroup // lanes and background work; it grows only under mu while serving
	overdue  time.Duration  // since the cut-off; only server.watch uses it

	// Guarded by server.mu.
	handler func(context.Context, *Message) ([]byte, error) // nil until the epoch has started
	lanes   map[laneName]*lane
	opened  Partition        // the result of Open
	calls   map[*source]bool // the application code that runs, apart from handlers
	meter   meter
}

func newEpoch(a *attachment, order *pb.Assign) *epoch {
	e := &epoch{
		attachment: a, partition: int(order.Partition), number: order.Epoch,
		started: make(chan struct{}), released: make(chan struct{}),
		lanes: map[laneName]*lane{}, calls: map[*source]bool{},
	}
	e.alive, e.cutOff = withCause(a.ctx, ErrCutOff)
	e.serving, e.revoke = context.WithCancelCause(e.alive)
	count := cmp.Or(order.Partitions, a.welcome.Partitions)
	e.grant = &Grant{Partition: e.partition, Epoch: int64(order.Epoch), Count: int(count), epoch: e}
	for _, former := range order.FormerPartitions {
		e.grant.FormerCounts = append(e.grant.FormerCounts, int(former))
	}
	for _, each := range order.Ancestors {
		e.grant.Ancestors = append(e.grant.Ancestors, Ancestor{int(each.Partition), int64(each.Epoch), int(each.Partitions)})
	}
	if order.MemoryFollows {
		e.arriving = &arrivingMemory{data: []byte{}, whole: make(chan struct{})}
	}
	return e
}

func (e *epoch) held() bool { return e.lease.held() && e.alive.Err() == nil }

// live runs the whole life cycle of the epoch.
func (e *epoch) live(predecessors []*epoch, ahead *preparation) {
	released := &pb.Released{Partition: uint32(e.partition), Epoch: e.number}
	var opened Partition
	err := e.awaitPredecessors(predecessors)
	if err == nil {
		opened, err = e.openPartition(ahead)
	} else if ahead != nil {
		ahead.cancel()
	}
	e.report(e.alive, "parti: a partition could not be opened", e.source("Open"), err)
	if err == nil {
		e.Monitor.partitions.Add(1)
		e.start(opened)
		<-e.serving.Done()
		e.Monitor.partitions.Add(-1)
	} else if e.alive.Err() == nil {
		released.Error = wireText(fmt.Sprint(err))
	}
	e.mu.Lock()
	e.beginHandover()
	e.mu.Unlock()
	e.work.Wait()
	var memory []byte
	if err == nil && e.Open != nil {
		memory = e.closePartition(opened)
	}
	e.release(released, memory)
}

// awaitPredecessors waits until the earlier epochs of the same keys are released. Go cannot stop
// code that ignores its context, so a long wait fails, and the cluster tries another pod.
func (e *epoch) awaitPredecessors(predecessors []*epoch) error {
	late := time.After(cutOffTimeout)
	for _, earlier := range predecessors {
		select {
		case <-earlier.released:
		case <-e.alive.Done():
			return e.alive.Err()
		case <-late:
			return fmt.Errorf("after %v, %s: it must return when its context ends", cutOffTimeout, earlier.stillRunning())
		}
	}
	return nil
}

// plainPartition is the partition of a worker without Open.
type plainPartition func(context.Context, *Message) ([]byte, error)

func (p plainPartition) Handle(ctx context.Context, m *Message) ([]byte, error) {
	if p == nil {
		return nil, errors.New("this worker has no handler for messages")
	}
	return p(ctx, m)
}

func (plainPartition) Close(bool) error { return nil }

// openPartition calls Open, once the result of Prepare and the memory are there.
func (e *epoch) openPartition(ahead *preparation) (opened Partition, err error) {
	if e.Open == nil {
		return plainPartition(e.Handle), nil
	}
	defer func() { e.grant.Memory, e.grant.Prepared = nil, nil }()
	select {
	case e.callbacks <- struct{}{}:
		defer func() { <-e.callbacks }()
	case <-e.alive.Done(): // nothing below calls application code then
	}
	if e.grant.Prepared, err = e.prepared(ahead); err != nil {
		return nil, err
	}
	if e.arriving != nil {
		e.grant.Memory = e.arriving.wait(e.alive)
	}
	ctx, cancel := context.WithCancel(e.alive)
	defer cancel()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	blocked := &caller{partition: e.partition}
	defer blocked.returned.Store(true)
	err = e.callback("Open", func() (err error) {
		if opened, err = e.Open(withCaller(ctx, blocked), e.grant); opened == nil && err == nil {
			err = errors.New("the function Open returned neither a partition nor an error")
		}
		return err
	})
	if err == nil {
		e.checkWarm(opened)
		e.mu.Lock()
		e.opened = opened
		e.mu.Unlock()
	}
	return opened, err
}

func (e *epoch) start(opened Partition) {
	for _, names := range e.itemSets {
		e.spawn(func() { names.runIn(e) })
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.serving.Err() == nil {
		e.handler = opened.Handle
		e.out.started(&pb.Started{Partition: uint32(e.partition), Epoch: e.number})
		close(e.started)
	}
}

// beginHandover revokes the epoch. Without a lease, the cause does not claim that the next owner
// waits: the order may have been read after a pause.
func (e *epoch) beginHandover() {
	if e.lease.held() {
		e.revoke(ErrMoving)
	} else {
		e.revoke(ErrLeaseExpired)
	}
}

// isGraceful reports whether the next owner waits for this epoch. Without a lease that is unknown,
// so it waits for a renewal or the cut-off.
func (e *epoch) isGraceful() bool { return e.lease.wait(e.alive) != nil }

// closePartition calls Close, and returns the memory for the next owner or nil.
func (e *epoch) closePartition(opened Partition) (memory []byte) {
	e.callbacks <- struct{}{}
	defer func() { <-e.callbacks }()
	succeeds := func(what string, call func() error) bool {
		err := e.callback(what, call)
		e.report(context.Background(), "parti: "+what+" failed", e.source(what), err)
		return err == nil
	}
	if warm, ok := opened.(WarmPartition); ok && e.MemoryFormat != "" && e.isGraceful() {
		if !succeeds("Memory", func() (err error) { memory, err = warm.Memory(); return err }) {
			memory = nil
		}
		memory = slices.Clone(memory) // Close may reuse the buffer
	}
	graceful := e.isGraceful()
	if !succeeds("Close", func() error { return opened.Close(graceful) }) {
		return nil
	}
	return memory
}

func (e *epoch) release(released *pb.Released, memory []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	warm := memory != nil && e.alive.Err() == nil
	e.cutOff() // Held must be false before the next owner can start
	if warm {
		e.out.releasedWithMemory(released, e.piecesOf(memory))
	} else {
		e.out.released(released)
	}
	if e.epochs[e.partition] == e {
		delete(e.epochs, e.partition)
	}
	e.unreleased[e.partition] = slices.DeleteFunc(e.unreleased[e.partition], func(other *epoch) bool { return other == e })
	close(e.released)
	e.finishIfHandedOver()
}

// spawn runs work in a goroutine once the epoch has started, unless it is ending. The release waits
// for that goroutine.
func (e *epoch) spawn(work func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.serving.Err() != nil {
		return
	}
	e.work.Go(func() {
		select {
		case <-e.started:
			work()
		case <-e.serving.Done():
		}
	})
}

// whileHeld calls run whenever the lease holds, until ctx ends or run returns nil uninterrupted.
func (e *epoch) whileHeld(ctx context.Context, from source, run func(context.Context) error) {
	pauses := backoff{first: restartPause, longest: restartPauseMax}
	for term := e.lease.wait(ctx); term != nil; term = e.lease.wait(ctx) {
		leased, cancel := context.WithCancelCause(ctx)
		unlink, began := context.AfterFunc(term, func() { cancel(ErrLeaseExpired) }), time.Now()
		err := e.call(leased, from, func() error { return run(leased) })
		unlink()
		interrupted := ctx.Err() != nil || term.Err() != nil
		e.report(leased, "parti: background work failed", from, err)
		cancel(nil)
		if _, crashed := err.(*panicked); interrupted && !crashed {
			continue
		}
		if err == nil {
			return
		}
		if time.Since(began) > restartPauseMax {
			pauses.failures = 0
		}
		from.pause(ctx, &pauses)
	}
}

// meter sums a partition's charges and its time in handlers, including those that still run.
type meter struct {
	running int
	since   time.Time
	busy    time.Duration
	charged float64
}

// advance counts the time up to now, and changes the number of running handlers.
func (m *meter) advance(now time.Time, change int) {
	if m.running > 0 {
		m.busy += time.Duration(m.running) * max(0, now.Sub(m.since))
	}
	m.running, m.since = m.running+change, now
}

func (m *meter) take(now time.Time) (busy time.Duration, charged float64) {
	m.advance(now, 0)
	busy, charged, m.busy, m.charged = m.busy, min(m.charged, chargeMax), 0, 0
	return busy, charged
}
