package worker

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// attachment is one stream to the sidecar, from its hello to its end. The end cuts off all epochs.
type attachment struct {
	*server
	ctx     context.Context // of the stream, and the parent of all epochs
	cancel  context.CancelFunc
	stream  workerStream
	welcome *pb.Welcome
	clock   sidecarClock
	lease   *lease
	out     *outbox
	ahead   chan struct{} // a semaphore for Prepare

	// Guarded by server.mu.
	epochs       map[int]*epoch
	streamed     map[uint64]*Message // the unanswered messages that asked for a streamed reply
	preparations map[int]*preparation
	runners      runners
	closing      bool
	expiry       *time.Timer // one for all waiting messages
	nextExpiry   time.Time   // zero while it is not set
}

func newAttachment(life context.Context, s *server) *attachment {
	ctx, cancel := withCause(life, ErrCutOff)
	return &attachment{
		server: s, ctx: ctx, cancel: cancel, lease: newLease(), out: newOutbox(),
		ahead:  make(chan struct{}, preparesMax),
		epochs: map[int]*epoch{}, streamed: map[uint64]*Message{}, preparations: map[int]*preparation{},
	}
}

// serve serves until stop has ended and the partitions are handed over, or until the stream fails.
func (a *attachment) serve(stop context.Context) error {
	defer a.lease.set(0)
	defer a.cancel()
	defer a.lease.drop() // first, because the sidecar takes the connection's end as proof of a stop
	first, err := a.open(stop)
	if err != nil {
		return err
	}
	a.Monitor.attachments.Add(1)
	a.Monitor.attached.Store(a)
	defer a.Monitor.attached.Store(nil)
	written := make(chan struct{})
	go func() {
		defer close(written)
		a.out.write(a.ctx, a.stream)
	}()
	go a.reportLoad()
	go a.reportHealth()
	defer context.AfterFunc(stop, func() { a.handOver(written) })()
	for frame := first; err == nil; {
		if err = a.apply(frame); err == nil {
			frame, err = a.stream.Recv()
		}
	}
	a.mu.Lock()
	left := len(a.epochs)
	a.mu.Unlock()
	if stop.Err() != nil && a.ctx.Err() == nil && left > 0 {
		a.Logger.Warn("parti: the sidecar was lost before all partitions were handed over", "partitions", left, "error", err)
	}
	return err
}

// open opens the stream and returns its first frame.
func (a *attachment) open(stop context.Context) (first *pb.SidecarFrame, _ error) {
	defer context.AfterFunc(stop, a.cancel)()
	var asked int64
	hello := func() *pb.WorkerFrame {
		asked = clock.Now()
		return &pb.WorkerFrame{Hello: a.hello()}
	}
	welcome, failed := awaitWelcome(a.conn, a.cancel, func() (_ *pb.Welcome, err error) {
		if a.stream, err = openWorkerStream(a.ctx, a.conn, hello); err != nil {
			return nil, err
		}
		first, err = a.stream.Recv()
		return first.GetWelcome(), err
	})
	if failed != nil {
		return nil, failed
	}
	a.welcome, a.clock = welcome, newSidecarClock(welcome.BoottimeMs, asked, clock.Now())
	if a.clock.differs && clock.Shared {
		a.Logger.Warn("parti: this process and its sidecar have different boot clocks, so leases are converted",
			"offset_ms", a.clock.least)
	}
	return first, nil
}

// handOver asks the sidecar to revoke all partitions, and ends the stream if that takes too long.
func (a *attachment) handOver(written <-chan struct{}) {
	defer a.cancel()
	limit := cmp.Or(a.DrainTimeout, max(defaultDrainTimeout, time.Duration(a.welcome.DrainMs)*time.Millisecond))
	a.mu.Lock()
	a.closing = true
	a.out.closing(limit)
	a.finishIfHandedOver()
	a.mu.Unlock()
	select {
	case <-written:
		sleep(a.ctx, streamEndTimeout)
	case <-time.After(limit):
		a.Logger.Warn("parti: not all partitions were handed over in time", "timeout", limit)
	}
}

// finishIfHandedOver half-closes the stream of a closing worker without epochs. It needs a.mu.
func (a *attachment) finishIfHandedOver() {
	if a.closing && len(a.epochs) == 0 {
		a.out.finish()
	}
}

// apply processes a frame. The lease comes last, so that no goroutine sees it before the frame's
// cancellations.
func (a *attachment) apply(frame *pb.SidecarFrame) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, order := range frame.Assign {
		if err := a.assign(order); err != nil {
			return err
		}
	}
	if frame.Deliver != nil {
		if err := a.deliver(frame.Deliver); err != nil {
			return err
		}
	}
	for _, order := range frame.Cancel {
		if e := a.find(order.Partition, order.Epoch); e != nil {
			e.cutOff()
		}
	}
	for _, order := range frame.Revoke {
		if e := a.find(order.Partition, order.Epoch); e != nil {
			e.beginHandover()
		}
	}
	if piece := frame.Memory; piece != nil {
		if e := a.find(piece.Partition, piece.Epoch); e != nil && e.arriving != nil {
			if err := e.arriving.add(piece); err != nil {
				return err
			}
		}
	}
	for _, order := range frame.Prepare {
		a.prepare(order)
	}
	if frame.Closed != "" && !a.closing {
		return dismissal(frame)
	}
	if frame.Lease != nil {
		a.lease.set(a.clock.local(frame.Lease, clock.Now()))
	}
	return nil
}

func (a *attachment) find(partition uint32, number uint64) *epoch {
	if e := a.epochs[int(partition)]; e != nil && e.number == number {
		return e
	}
	return nil
}

func (a *attachment) assign(order *pb.Assign) error {
	partition := int(order.Partition)
	if a.closing {
		a.out.released(&pb.Released{Partition: order.Partition, Epoch: order.Epoch})
		return nil
	}
	if current := a.epochs[partition]; current != nil {
		if current.number >= order.Epoch {
			return malformed("the same epoch twice")
		}
		current.cutOff() // assigned again without a revocation
	}
	e := newEpoch(a, order)
	go e.live(a.predecessors(order), a.claimPreparation(partition))
	a.epochs[partition] = e
	a.unreleased[partition] = append(a.unreleased[partition], e)
	return nil
}

// dismissal returns the error for a stream that the sidecar has closed. No reason means a conflict.
func dismissal(frame *pb.SidecarFrame) error {
	if frame.ClosedReason == pb.Reason_REASON_OK || frame.ClosedReason == pb.Reason_REASON_CONFLICT {
		return fmt.Errorf("%w (%s)", ErrReplaced, frame.Closed)
	}
	message := "the sidecar detached this worker: " + frame.Closed
	return fromDetail(&pb.ErrorDetail{Reason: frame.ClosedReason, NotExecuted: true, Message: message})
}

// reportLoad reports each partition's time in handlers and its charges, until the stream ends.
func (a *attachment) reportLoad() {
	for sleep(a.ctx, loadInterval) {
		load, now := &pb.Load{}, time.Now()
		a.mu.Lock()
		for partition, e := range a.epochs {
			if busy, charged := e.meter.take(now); busy > 0 || charged > 0 {
				load.Partition = append(load.Partition, uint32(partition))
				load.Seconds = append(load.Seconds, busy.Seconds())
				load.Charges = append(load.Charges, charged)
			}
		}
		a.mu.Unlock()
		if len(load.Partition) > 0 {
			a.out.load(load)
		}
	}
}
