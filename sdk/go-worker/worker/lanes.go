package worker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/protobuf/proto"
)

// lane is a queue whose messages run one at a time. It serves a partition, a key or one message,
// and is ready or has a runner while it is not empty.
type lane struct {
	epoch   *epoch
	name    laneName
	queue   []*Message
	running *Message
	backlog backlog
}

// refuses reports whether the message that has just left the queue has too little time to start.
func (l *lane) refuses(m *Message, now time.Time) bool {
	last := m
	if len(l.queue) > 0 {
		last = l.queue[len(l.queue)-1]
	}
	return l.backlog.refuses(m.left(now), m.timeout, len(l.queue), last.left(now))
}

type laneName struct {
	key string
	id  uint64
}

func (e *epoch) laneNameOf(m *Message) laneName {
	switch e.Concurrency {
	case ByKey:
		return laneName{key: m.Key}
	case Free:
		return laneName{id: m.id}
	}
	return laneName{}
}

// deliver puts the messages of a frame into their lanes, and applies its windows. It needs a.mu.
func (a *attachment) deliver(frame *pb.Deliver) error {
	count, streams := len(frame.Id), frame.GetStreams()
	if !areParallel(count, len(frame.Partition), len(frame.Epoch), len(frame.Key), len(frame.Payload), len(frame.TimeoutMs)) ||
		len(frame.HeadersAt) != len(frame.Headers) || !areParallel(len(streams.GetWindowId()), len(streams.GetWindowBytes())) ||
		slices.ContainsFunc(slices.Concat(frame.HeadersAt, streams.GetAt()), func(at uint32) bool { return int(at) >= count }) {
		return malformed("messages in arrays of different lengths")
	}
	messages, headers, now := make([]*Message, count), make([][]byte, count), time.Now()
	for at, id := range frame.Id {
		messages[at] = &Message{
			id: id, Partition: int(element(frame.Partition, at)), Epoch: int64(element(frame.Epoch, at)),
			Key: string(element(frame.Key, at)), Data: element(frame.Payload, at),
		}
		if timeout := time.Duration(element(frame.TimeoutMs, at)) * time.Millisecond; timeout > 0 {
			m := messages[at]
			m.timeout, m.deadline, m.expires = timeout, now.Add(timeout), now.Add(timeout-min(timeout/5, expiryLeadMax))
		}
	}
	for number, at := range frame.HeadersAt {
		headers[at] = frame.Headers[number]
	}
	for _, at := range streams.GetAt() {
		m := messages[at]
		m.room, m.widened, a.streamed[m.id] = streamWindowBytes, make(chan struct{}, 1), m
	}
	for at, m := range messages {
		a.admit(m, headers[at])
	}
	for number, id := range streams.GetWindowId() {
		if m, bytes := a.streamed[id], element(streams.WindowBytes, number); m != nil && bytes > 0 {
			m.widen(int(bytes))
		} else if m != nil {
			m.Grant.epoch.withdraw(m)
		}
	}
	return nil
}

// admit queues a message or refuses it. It needs a.mu.
func (a *attachment) admit(m *Message, serialized []byte) {
	e := a.find(uint32(m.Partition), uint64(m.Epoch))
	if e == nil || e.handler == nil || e.serving.Err() != nil {
		a.refuse(m, pb.Reason_REASON_STALE_EPOCH, "this epoch is not served here")
		return
	}
	m.Grant = e.grant
	m.caller.concurrency, m.caller.partition, m.caller.key = a.Concurrency, m.Partition, m.Key
	if len(serialized) > 0 {
		var headers pb.Headers
		if proto.Unmarshal(serialized, &headers) != nil {
			a.refuse(m, pb.Reason_REASON_INVALID_ARGUMENT, "its headers cannot be read")
			return
		}
		m.Headers, m.caller.before = headers.Values, headers.Values[chainHeader]
		delete(m.Headers, chainHeader)
	}
	if m.caller.before != "" && slices.Contains(strings.Fields(m.caller.before), m.caller.link()) {
		a.refuse(m, pb.Reason_REASON_INVALID_ARGUMENT, fmt.Sprintf(
			"a handler in partition %d waits for the reply to this message, which would wait for that handler. "+
				"Do the work in the handler itself, or send from a goroutine with context.Background() and do not wait for it", m.Partition))
		return
	}
	name := e.laneNameOf(m)
	l := e.lanes[name]
	if l == nil {
		l = &lane{epoch: e, name: name}
		e.lanes[name] = l
		e.work.Add(1)
		a.schedule(l)
	}
	l.queue = append(l.queue, m)
	a.expireAt(m.expires)
}

// refuse answers a message that has not started. It needs a.mu.
func (a *attachment) refuse(m *Message, reason pb.Reason, text string) {
	delete(a.streamed, m.id)
	a.Monitor.refused.Add(1)
	a.out.result(m.id, nil, &pb.ErrorDetail{Reason: reason, Executed: pb.Executed_EXECUTED_NO, Message: text})
}

// withdraw cancels a streamed message whose reader has left. It needs e.mu.
func (e *epoch) withdraw(m *Message) {
	if m.ctx != nil {
		m.ctx.cancel(errReaderLeft)
		return
	}
	l := e.lanes[e.laneNameOf(m)]
	l.queue = slices.DeleteFunc(l.queue, func(other *Message) bool { return other == m })
	e.refuse(m, pb.Reason_REASON_CANCELLED, "cancelled before it could start")
}

// drain runs the messages of a lane until it is empty.
func (e *epoch) drain(l *lane) {
	for m := e.next(l); m != nil; m = e.next(l) {
		e.run(l, m)
	}
	e.work.Done()
}

// next returns the lane's next message that may start, or removes the lane and returns nil.
//
// While the lease is expired, messages are held. Refusing them would break their order, because
// later ones may already be on their way with a new lease. Once the epoch is ending, they are given
// back, and run at the next owner.
func (e *epoch) next(l *lane) *Message {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(l.queue) > 0 {
		e.startSpares()
		ending := e.serving.Err() != nil
		if !ending && !e.lease.held() {
			e.mu.Unlock()
			e.lease.wait(e.serving)
			e.mu.Lock()
			continue
		}
		m, now := l.queue[0], time.Now()
		l.queue[0], l.queue = nil, l.queue[1:]
		switch {
		case ending:
			e.refuse(m, pb.Reason_REASON_STALE_EPOCH, "its epoch ended before it could start")
		case l.refuses(m, now):
			e.shed(m, "overloaded: it would probably end after its deadline")
		default:
			m.begin(e.alive)
			l.running, m.began = m, now
			e.Monitor.running.Add(1)
			e.meter.advance(now, +1)
			return m
		}
	}
	delete(e.lanes, l.name)
	return nil
}

// begin creates the context of the message's handler.
func (m *Message) begin(parent context.Context) {
	m.ctx = &lazyContext{parent: parent, caller: &m.caller}
	if !m.deadline.IsZero() {
		m.ctx.deadline = m.deadline.Add(deadlineGrace)
	}
}

// run calls the handler and answers the message.
func (e *epoch) run(l *lane, m *Message) {
	var reply []byte
	var err error
	returned := false
	defer func() {
		if !returned {
			recovered := recover()
			if err = newPanicked(recovered); recovered == nil { // runtime.Goexit ends the runner
				defer e.replaceRunner(l)
			}
		}
		e.answer(l, m, reply, err)
	}()
	reply, err = e.handler(m.ctx, m)
	returned = true
}

func (e *epoch) answer(l *lane, m *Message, reply []byte, err error) {
	m.caller.returned.Store(true)
	payload, broken := m.finish(e, reply)
	if err == nil {
		err = broken
	}
	var detail *pb.ErrorDetail
	if err != nil {
		payload, detail = nil, e.detailOf(m, err)
		e.Monitor.failed.Add(1)
		e.report(m.ctx, "parti: a handler failed", m.source(), err)
	} else {
		e.Monitor.succeeded.Add(1)
	}
	m.ctx.cancel(context.Canceled)
	e.mu.Lock()
	defer e.mu.Unlock()
	l.running = nil
	e.Monitor.running.Add(-1)
	if m.overdue >= overdueAfter {
		e.Monitor.stuck.Add(-1)
	}
	now := time.Now()
	if len(l.queue) > 0 { // otherwise the lane ends
		l.backlog.ended(now.Sub(m.began), m.left(now), m.timeout)
	}
	e.meter.advance(now, -1)
	delete(e.streamed, m.id)
	e.out.putResult(m.id, payload, detail)
	e.runners.unwritten = true
}

// detailOf describes the error of a handler. One that was interrupted has an unknown outcome.
func (e *epoch) detailOf(m *Message, err error) *pb.ErrorDetail {
	// fmt survives an Error method that panics, such as that of a nil pointer.
	detail := &pb.ErrorDetail{Executed: pb.Executed_EXECUTED_UNKNOWN, Message: wireText(fmt.Sprint(err))}
	_, crashed := err.(*panicked)
	switch cause := context.Cause(m.ctx); {
	case !crashed && e.alive.Err() != nil:
		detail.Reason = pb.Reason_REASON_OWNER_LOST
	case !crashed && (cause == errReaderLeft || cause == context.DeadlineExceeded):
		detail.Reason = pb.Reason_REASON_CANCELLED
	default:
		detail.Reason, detail.Executed = pb.Reason_REASON_HANDLER_FAILED, pb.Executed_EXECUTED_YES
		detail.Indirect = isIndirect(err)
	}
	return detail
}
