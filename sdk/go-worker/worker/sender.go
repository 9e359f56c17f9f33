package worker

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// sender keeps one Router.SendStream open. A frame takes the messages that are ready, and never
// waits for more.
//
// Callers that have just got their replies often send again at once. While some of them have not
// resumed, the writer is woken by the last one, instead of by each new message. It could hardly get
// a CPU before them, and would otherwise split their messages into many frames.
type sender struct {
	conn  *grpc.ClientConn
	close context.CancelFunc
	wake  chan struct{}

	resuming atomic.Int64 // callers that have an answer, and have not run since
	idle     sync.Pool    // of calls whose outcome was read

	writing sync.Mutex // held from taking a frame until it is written
	stream  sendStream // nil unless write is running
	welcome *pb.Welcome

	mu        sync.Mutex
	queued    []*call
	sent      map[uint64]*call // each takes a slot of the stream until it is answered
	lastID    uint64
	count     int // of the calls in queued and sent
	bytes     int
	draining  bool     // the open stream takes no more messages
	lastError *failure // why no stream is open, or nil
	closed    bool
}

// call is one attempt to send a message.
type call struct {
	request  *pb.SendRequest
	deadline time.Time
	isSent   bool // guarded by sender.mu, like the next two
	givenUp  bool // its context has ended
	resuming bool // it counts in sender.resuming
	done     chan struct{}
	timer    *time.Timer // for the default timeout; a context for each call would cost more
	reply    Reply
	failed   *failure
}

func (c *call) size() int { return len(c.request.Key) + len(c.request.Payload) }

func startSender(conn *grpc.ClientConn) *sender {
	ctx, cancel := context.WithCancel(context.Background())
	s := &sender{conn: conn, close: cancel, wake: make(chan struct{}, 1), sent: map[uint64]*call{}}
	go s.keepOpen(ctx)
	return s
}

func newCall() *call {
	c := &call{done: make(chan struct{}, 1), timer: time.NewTimer(forever)}
	c.timer.Stop()
	return c
}

// send makes one attempt, until ctx ends or the deadline passes.
func (s *sender) send(ctx context.Context, deadline time.Time, request *pb.SendRequest) (Reply, *failure) {
	c, reused := s.idle.Get().(*call)
	if !reused {
		c = newCall()
	}
	c.request, c.deadline = request, deadline
	lone, failed := s.offer(c)
	if failed != nil {
		failed.final = true
		return Reply{}, failed
	}
	if (s.resuming.Load() == 0 || c.size() > loneBytesMax) && !(lone && s.writeNow(c)) {
		notify(s.wake)
	}
	var late <-chan time.Time
	if _, limited := ctx.Deadline(); !limited {
		c.timer.Reset(time.Until(deadline))
		late = c.timer.C
	}
	select {
	case <-c.done:
		s.resume(c)
		reply, failed := c.reply, c.failed
		c.timer.Stop()
		*c = call{done: c.done, timer: c.timer}
		s.idle.Put(c)
		return reply, failed
	case <-late:
		return s.giveUp(endedIfPast(ctx, deadline), c)
	case <-ctx.Done():
		return s.giveUp(ctx, c)
	}
}

// giveUp returns the outcome of a call whose context has ended.
func (s *sender) giveUp(ctx context.Context, c *call) (Reply, *failure) {
	isSent := s.withdraw(ctx, c)
	if s.resume(c); isSent && ctx.Err() == context.DeadlineExceeded {
		select {
		case <-c.done:
			return c.reply, c.failed
		case <-time.After(answerGrace):
		}
	}
	select {
	case <-c.done:
		return c.reply, c.failed
	default:
		return Reply{}, unknownOutcome(reasonOfEnd(ctx), "no answer: %w", ctx.Err())
	}
}

// resume notes that a caller runs again. The last one wakes the writer for the queued calls. So do
// some earlier ones, because each may compute for long before the next gets a CPU.
func (s *sender) resume(c *call) {
	if !c.resuming || s.resuming.Add(-1)%resumesPerWake != 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queued) > 0 {
		notify(s.wake)
	}
}

func errClosed() *failure {
	failed := notExecuted(pb.Reason_REASON_DRAINING, "the client is closed")
	failed.final = true
	return failed
}

// offer queues a call, and reports whether it is small and the only one.
func (s *sender) offer(c *call) (lone bool, _ *failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false, errClosed()
	}
	if s.count >= unsettledMax || s.bytes+c.size() > unsettledBytesMax {
		return false, notExecuted(pb.Reason_REASON_OVERLOADED,
			"this client holds %d messages (%d bytes) without an outcome, and cannot take %d more bytes", s.count, s.bytes, c.size())
	}
	s.count, s.bytes, s.queued = s.count+1, s.bytes+c.size(), append(s.queued, c)
	return s.count == 1 && c.size() <= loneBytesMax, nil
}

// withdraw fails a call whose context has ended unless it was sent, and reports whether it was.
func (s *sender) withdraw(ctx context.Context, c *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.givenUp = true; c.isSent {
		return true
	}
	if at := slices.Index(s.queued, c); at >= 0 {
		s.queued = slices.Delete(s.queued, at, at+1)
		why := "no sidecar has accepted it"
		if s.lastError != nil {
			why = s.lastError.detail.Message
		}
		s.settle(c, Reply{}, notExecuted(reasonOfEnd(ctx), "not sent (%s): %w", why, ctx.Err()))
	}
	return false
}

// settle gives a call its outcome. It needs s.mu.
func (s *sender) settle(c *call, reply Reply, failed *failure) {
	s.count, s.bytes, c.reply, c.failed = s.count-1, s.bytes-c.size(), reply, failed
	notify(c.done) // from here on, its caller may reuse c
}

func (s *sender) keepOpen(ctx context.Context) {
	for pauses := reconnects(); ctx.Err() == nil; {
		failed := s.runStream(ctx, &pauses)
		s.streamEnded(failed)
		if failed.permanent() {
			s.refuseQueued(failed, false)
		}
		pauses.retry(ctx, slog.Default(), "parti: the client is not connected to its sidecar", failed)
	}
	s.refuseQueued(errClosed(), true)
}

// runStream opens a stream and returns the error that ends it.
func (s *sender) runStream(ctx context.Context, pauses *backoff) *failure {
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stream sendStream
	welcome, failed := awaitWelcome(s.conn, cancel, func() (_ *pb.Welcome, err error) {
		if stream, err = openSendStream(ctx, s.conn); err != nil {
			return nil, err
		}
		first, err := stream.Recv()
		return first.GetWelcome(), err
	})
	if failed != nil {
		return failed
	}
	pauses.established()
	s.mu.Lock()
	s.draining, s.lastError = false, nil
	s.mu.Unlock()
	writer.Go(func() { s.write(ctx, stream, welcome) })
	for {
		frame, err := stream.Recv()
		if err != nil {
			return fromStatus(err)
		}
		if failed := s.answer(frame); failed != nil {
			return failed
		}
	}
}

func (s *sender) write(ctx context.Context, stream sendStream, welcome *pb.Welcome) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.stream, s.welcome = stream, welcome
	defer func() { s.stream = nil }()
	for ctx.Err() == nil {
		switch frame, draining := s.take(nil); {
		case draining:
			_ = stream.CloseSend() // Recv returns the cause of a failure
			return
		case frame == nil:
			awaitWork(ctx, s.wake, &s.writing, s.isNextFrameFull)
		case stream.Send(frame) != nil:
			return // Recv returns the cause
		}
	}
}

// isNextFrameFull reports whether the oldest queued call fills a frame.
func (s *sender) isNextFrameFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.queued) > 0 && s.queued[0].size() >= frameBytesTarget
}

// writeNow writes a call if it is the only one, and reports whether it has. That is faster than
// waking the writer. It does not block, because the sidecar has read all earlier frames.
func (s *sender) writeNow(c *call) bool {
	if !s.writing.TryLock() {
		return false
	}
	defer s.writing.Unlock()
	if s.stream == nil {
		return false
	}
	frame, _ := s.take(c)
	return frame != nil && s.stream.Send(frame) == nil
}

// take moves queued calls to sent and returns their frame, or nil if none can be sent. With
// only, it takes nothing unless that is the client's one call. It needs s.writing.
func (s *sender) take(only *call) (frame *pb.SendFrame, draining bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := min(len(s.queued), frameItemsMax, int(s.welcome.InFlightMax)-len(s.sent))
	if s.draining || room <= 0 || only != nil && (s.count > 1 || s.queued[0] != only) {
		return nil, s.draining
	}
	frame = &pb.SendFrame{
		Id: make([]uint64, 0, room), Partition: make([]uint32, 0, room), TimeoutMs: make([]uint32, 0, room),
		Key: make([][]byte, 0, room), Payload: make([][]byte, 0, room),
	}
	for bytes, now := 0, time.Now(); len(s.queued) > 0 && len(frame.Id) < room && bytes < frameBytesTarget; {
		c := s.queued[0]
		s.queued[0], s.queued = nil, s.queued[1:]
		if size, limit := len(c.request.Payload), int(s.welcome.PayloadBytesMax); size > limit {
			s.settle(c, Reply{}, tooLarge("payload", size, limit))
			continue
		}
		s.lastID++
		s.sent[s.lastID], c.isSent, bytes = c, true, bytes+c.size()
		appendMessage(frame, s.lastID, c.request, c.deadline.Sub(now))
	}
	if len(frame.Id) == 0 {
		return nil, false
	}
	return frame, false
}

func appendMessage(frame *pb.SendFrame, id uint64, request *pb.SendRequest, timeout time.Duration) {
	at, partition := uint32(len(frame.Id)), uint32(byKey)
	if request.Partition != nil {
		partition = *request.Partition
	}
	frame.Id, frame.Partition = append(frame.Id, id), append(frame.Partition, partition)
	frame.Key, frame.Payload = append(frame.Key, request.Key), append(frame.Payload, request.Payload)
	frame.TimeoutMs = append(frame.TimeoutMs, milliseconds(timeout))
	if request.Idempotent {
		frame.IdempotentAt = append(frame.IdempotentAt, at)
	}
	if request.Headers != nil {
		serialized, _ := proto.Marshal(request.Headers) // requestOf has validated them
		frame.HeadersAt, frame.Headers = append(frame.HeadersAt, at), append(frame.Headers, serialized)
	}
}

// answer settles the calls that a frame answers.
func (s *sender) answer(frame *pb.ResultFrame) *failure {
	if !areParallel(len(frame.Id), len(frame.Epoch), len(frame.Payload)) {
		return malformed("results in arrays of different lengths")
	}
	failures := map[int]*failure{}
	for _, each := range frame.Errors {
		failures[int(each.Position)] = fromDetail(each.Detail)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > unsettledMax/8*7 || s.bytes > unsettledBytesMax/8*7 {
		for _, failed := range failures {
			failed.final = failed.full() // repeats would take the room that is left for other targets
		}
	}
	if s.draining = s.draining || frame.Draining; s.draining || len(s.queued) > 0 {
		notify(s.wake)
	}
	for at, id := range frame.Id {
		if c := s.sent[id]; c != nil {
			delete(s.sent, id)
			if !c.givenUp {
				c.resuming = true
				s.resuming.Add(1)
			}
			s.settle(c, Reply{element(frame.Payload, at), int64(element(frame.Epoch, at))}, failures[at])
		}
	}
	return nil
}

// streamEnded fails the calls in flight. They may have run, unless the sidecar has ended the stream
// with DRAINING: then it has answered everything that it executed.
func (s *sender) streamEnded(cause *failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastError = cause
	for _, c := range s.sent {
		if cause.refused() && cause.reason() == pb.Reason_REASON_DRAINING {
			s.settle(c, Reply{}, new(*cause))
		} else {
			s.settle(c, Reply{}, unknownOutcome(pb.Reason_REASON_CONNECTION_LOST,
				"the stream to the sidecar broke before the answer: %s", cause.detail.Message))
		}
	}
	clear(s.sent)
}

func (s *sender) refuseQueued(cause *failure, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.queued {
		s.settle(c, Reply{}, new(*cause))
	}
	s.queued, s.closed = nil, closed
}
