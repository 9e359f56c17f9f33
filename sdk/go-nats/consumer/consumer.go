// Package consumer runs the records of a NATS JetStream subject in the worker that owns an item. Its
// static readers run the partition of a pod's ordinal instead, without a sidecar.
// It is in a module of its own, so that workers without NATS do not depend on its client.
package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

const (
	ackWait        = 3 * time.Second // after a crash, the running record waits this long
	keepAliveEvery = ackWait / 3
	giveBackWait   = time.Second
	brokerStepsMax = 4                // the pauses for a failing broker stop growing at about 2 s
	stableAfter    = 30 * time.Second // a failure after this long is the first of a new series
)

// Handler handles one record, which is acknowledged if it returns nil. Its context outlasts the
// start of a move, and ends when the partition is lost or the item is removed or changed.
type Handler func(ctx context.Context, record jetstream.Msg) error

// Run calls handle for each record of a subject, one at a time and in order, until ctx ends. Call it
// from the function of [worker.Worker.Each], with that function's context and item.
//
// In a move, it finishes the running record and gives back the next one. Failures of the handler
// and of the broker are logged and counted by the worker, and tried again after a growing pause.
//
// Connect with nats.MaxReconnects(-1), nats.PingInterval(5*time.Second) and
// nats.IgnoreAuthErrorAbort(). Run logs a warning if the connection could not recover as it should.
func Run(ctx context.Context, item worker.Item, js jetstream.JetStream, config Config, handle Handler) error {
	durable, err := newDurable(js, config, item.Name)
	if err != nil {
		return err
	}
	handling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); cause != worker.ErrMoving {
			cancel(cause)
		}
	})()
	r := reader{durable: durable, handle: handle, held: item.Grant.Held, backOff: item.BackOff}
	r.readWithRetries(ctx, handling, cancel)
	return ctx.Err()
}

// readWithRetries runs records until ctx ends. The handler gets handling, which cancel ends.
func (r *reader) readWithRetries(ctx, handling context.Context, cancel context.CancelCauseFunc) {
	warnOfOptions(&r.js.Conn().Opts)
	go r.keepAlive(ctx, handling, cancel)
	for failures := 0; ; failures++ {
		began := time.Now()
		err := r.read(ctx, handling)
		if ctx.Err() != nil {
			return
		}
		if time.Since(began) > stableAfter {
			failures = 0
		}
		err = resubscribe(r.js.Conn(), err)
		r.backOff(ctx, min(failures, brokerStepsMax), fmt.Errorf("cannot consume stream %s: %w", r.stream, err))
	}
}

type reader struct {
	*durable
	held     func() bool // whether the records still belong to this reader
	backOff  func(ctx context.Context, earlierFailures int, err error)
	handle   Handler
	current  atomic.Pointer[jetstream.Msg] // the record that was taken and is not answered yet
	failures int                           // of the handler, in a row
}

// read runs records until ctx ends or the broker fails.
func (r *reader) read(ctx, handling context.Context) error {
	conn := r.js.Conn()
	broken := conn.StatusChanged(nats.DISCONNECTED, nats.RECONNECTING, nats.CLOSED)
	defer conn.RemoveStatusListener(broken)
	if !conn.IsConnected() { // requests would pile up in its reconnect buffer
		return disconnected(conn)
	}
	records, err := r.open(ctx)
	if err != nil {
		return err
	}
	defer r.giveBack(records)
	defer context.AfterFunc(ctx, records.stop)()
	for {
		record, err := records.next(ctx, broken)
		if err != nil {
			return err
		}
		r.current.Store(&record)
		if ctx.Err() != nil || !r.held() { // after a freeze, a record can arrive before ctx ends
			return worker.ErrLeaseExpired
		}
		if err := r.run(ctx, handling, record); err != nil && !errors.Is(err, jetstream.ErrMsgAlreadyAckd) {
			return err
		}
		r.current.Store(nil)
	}
}

// run handles a record unless it is done already, and answers the broker.
func (r *reader) run(ctx, handling context.Context, record jetstream.Msg) error {
	meta, err := record.Metadata()
	if err != nil {
		return err
	}
	at := position{meta.Sequence.Stream, meta.Timestamp}
	r.noteDelivery(at, meta.Sequence.Consumer)
	if r.done.covers(at) {
		if err := r.checkOrder(handling); err != nil {
			return err
		}
		if meta.NumDelivered == 1 { // otherwise only its acknowledgement was late
			r.warnOfSkipping()
		}
		return record.Ack()
	}
	if !isMarker(record) {
		err = r.handle(handling, record)
	}
	if err != nil {
		r.backOff(ctx, r.failures, fmt.Errorf("record %d of stream %s: %w", at.sequence, r.stream, err))
		r.failures++
		return record.Nak()
	}
	r.failures = 0
	err = record.Ack()
	if !errors.Is(err, jetstream.ErrMsgAlreadyAckd) { // the handler's own answer may have been Nak
		r.advance(at)
	}
	return err
}

// keepAlive keeps the broker from delivering the current record again. It also ends the handler's
// context if the partition is lost during a move, which ctx can no longer report.
func (r *reader) keepAlive(ctx, handling context.Context, cancel context.CancelCauseFunc) {
	for ticks := time.Tick(keepAliveEvery); ; {
		select {
		case <-handling.Done():
			return
		case <-ticks:
		}
		if record, held := r.current.Load(), r.held(); held && record != nil {
			_ = (*record).InProgress() // if this is lost, run skips the second delivery
		} else if !held && ctx.Err() != nil {
			cancel(worker.ErrCutOff)
		}
	}
}

// giveBack ends the subscription, and then returns the unanswered records to the broker. If that
// fails, the broker takes them back after ackWait.
func (r *reader) giveBack(records *pulls) {
	var unanswered []jetstream.Msg
	if record := r.current.Swap(nil); record != nil {
		unanswered = append(unanswered, *record)
	}
	for _, record := range append(unanswered, records.rest()...) {
		_ = record.Nak()
	}
	_ = r.js.Conn().FlushTimeout(giveBackWait) // the process may exit next
}
