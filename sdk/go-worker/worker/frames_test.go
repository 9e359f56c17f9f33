package worker_test

// These tests play the sidecar frame by frame.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// played is a stream whose server side a test controls. It ends with the error written to end.
type played[In, Out any] struct {
	grpc.BidiStreamingServer[In, Out]
	frames chan *In
	end    chan error
}

func play[In, Out any](stream grpc.BidiStreamingServer[In, Out], opened chan played[In, Out]) error {
	p := played[In, Out]{stream, make(chan *In, 1000), make(chan error, 1)}
	go func() {
		defer close(p.frames)
		for frame, err := stream.Recv(); err == nil; frame, err = stream.Recv() {
			p.frames <- frame
		}
	}()
	opened <- p
	select {
	case err := <-p.end:
		return err
	case <-stream.Context().Done():
		return nil
	}
}

type attached = played[pb.WorkerFrame, pb.SidecarFrame]
type sending = played[pb.SendFrame, pb.ResultFrame]

type sidecar struct {
	pb.UnimplementedWorkerServer
	pb.UnimplementedRouterServer
	address string
	workers chan attached
	senders chan sending
}

func (s *sidecar) Attach(stream pb.Worker_AttachServer) error         { return play(stream, s.workers) }
func (s *sidecar) SendStream(stream pb.Router_SendStreamServer) error { return play(stream, s.senders) }

func (*sidecar) StreamAddress(context.Context, *pb.StreamAddressRequest) (*pb.StreamAddressReply, error) {
	return &pb.StreamAddressReply{}, nil
}

func newSidecar(t *testing.T) *sidecar {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s := &sidecar{address: listener.Addr().String(), workers: make(chan attached, 9), senders: make(chan sending, 9)}
	server := grpc.NewServer()
	pb.RegisterWorkerServer(server, s)
	pb.RegisterRouterServer(server, s)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return s
}

func welcome(ahead int64) *pb.Welcome {
	return &pb.Welcome{ProtocolVersion: 1, Partitions: 1, PayloadBytesMax: 1 << 20, InFlightMax: 2, BoottimeMs: uint64(clock.Now() + ahead)}
}

func lease(ahead, ms int64) *pb.Lease {
	now := clock.Now() + ahead
	return &pb.Lease{WrittenBoottimeMs: uint64(now), UntilBoottimeMs: uint64(now + ms)}
}

// attach serves a worker, and starts epoch 1 of partition 0. The sidecar's clock is ahead ms ahead.
func attach(t *testing.T, w worker.Worker, ahead, leaseMs int64) (*sidecar, attached) {
	s := newSidecar(t)
	w = quiet(w)
	w.Address, w.DrainTimeout = s.address, time.Millisecond
	served := inBackground(func() error { return w.Serve(t.Context()) })
	t.Cleanup(func() { check(t, receive(t, served)) })
	return s, s.start(t, 1, ahead, leaseMs)
}

func (s *sidecar) start(t *testing.T, epoch uint64, ahead, leaseMs int64) attached {
	a := receive(t, s.workers)
	equal(t, receive(t, a.frames).Hello.ProtocolVersion, 1)
	check(t, a.Send(&pb.SidecarFrame{Welcome: welcome(ahead), Lease: lease(ahead, leaseMs), Assign: []*pb.Assign{{Epoch: epoch}}}))
	expectFrames(t, a, fmt.Sprint("started ", epoch))
	return a
}

// deliver returns a frame with a message for each key, in which all other arrays are empty.
func deliver(firstID uint64, keys ...string) *pb.SidecarFrame {
	frame := &pb.Deliver{}
	for at, key := range keys {
		frame.Id, frame.Epoch, frame.Key = append(frame.Id, firstID+uint64(at)), append(frame.Epoch, 1), append(frame.Key, []byte(key))
	}
	return &pb.SidecarFrame{Deliver: frame}
}

// expectFrames compares the next parts that the worker writes, in the order of their processing.
func expectFrames(t *testing.T, a attached, want ...string) {
	t.Helper()
	got := newEvents()
	for len(got) < len(want) {
		frame := receive(t, a.frames)
		for _, each := range frame.Started {
			got.add("started %d", each.Epoch)
		}
		for _, id := range frame.Results.GetChunks().GetId() {
			got.add("chunk of %d", id)
		}
		outcomes := map[int]string{}
		for _, each := range frame.Results.GetErrors() {
			outcomes[int(each.Position)] = fmt.Sprint(" ", each.Detail.Reason, " ", each.Detail.Executed)
		}
		for at, id := range frame.Results.GetId() {
			got.add("result %d%s", id, outcomes[at])
		}
		for _, each := range frame.Released {
			got.add("released %d", each.Epoch)
		}
	}
	got.expect(t, want...)
	equal(t, len(got), 0)
}

// roundTrip returns once the worker has applied all earlier frames, and has written nothing else.
func roundTrip(t *testing.T, a attached) {
	t.Helper()
	check(t, a.Send(&pb.SidecarFrame{Deliver: &pb.Deliver{Id: []uint64{99}}}))
	expectFrames(t, a, "result 99 REASON_STALE_EPOCH EXECUTED_NO")
}

// gated returns a handler that records each key and returns when it gets a token.
func gated(seen events, tokens chan struct{}) handler {
	return func(ctx context.Context, m *worker.Message) ([]byte, error) {
		seen <- m.Key
		select {
		case <-tokens:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func TestConcurrencyDecidesWhichMessagesRunTogether(t *testing.T) {
	for concurrency, together := range map[worker.Concurrency]int{worker.ByPartition: 1, worker.ByKey: 2, worker.Free: 3} {
		seen := newEvents()
		_, a := attach(t, worker.Worker{Handle: gated(seen, nil), Concurrency: concurrency}, 0, 60_000)
		check(t, a.Send(deliver(1, "a", "b", "a")))
		for range together {
			receive(t, seen)
		}
		roundTrip(t, a)
		equal(t, len(seen), 0)
	}
}

func TestQueuedMessagesAreGivenBackBeforeTheRelease(t *testing.T) {
	seen, tokens := newEvents(), make(chan struct{})
	_, a := attach(t, worker.Worker{Handle: gated(seen, tokens)}, 0, 60_000)
	check(t, a.Send(deliver(1, "a", "b", "c")))
	seen.expect(t, "a")
	check(t, a.Send(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Epoch: 1}}}))
	roundTrip(t, a)
	close(tokens)
	expectFrames(t, a, "result 1", "result 2 REASON_STALE_EPOCH EXECUTED_NO", "result 3 REASON_STALE_EPOCH EXECUTED_NO", "released 1")
}

func TestMessagesAreHeldWithoutALease(t *testing.T) {
	for _, ahead := range []int64{0, 3_600_000, -5000} {
		_, a := attach(t, worker.Worker{Handle: echo}, ahead, -1)
		check(t, a.Send(deliver(1, "a", "b")))
		roundTrip(t, a)
		roundTrip(t, a)
		check(t, a.Send(&pb.SidecarFrame{Lease: lease(ahead, 4000)}))
		expectFrames(t, a, "result 1", "result 2")
	}
}

func TestANewLeaseStartsNothingThatItsFrameCancels(t *testing.T) {
	_, a := attach(t, worker.Worker{Handle: echo}, 0, -1)
	check(t, a.Send(deliver(1, "a")))
	check(t, a.Send(&pb.SidecarFrame{Lease: lease(0, 60_000), Cancel: []*pb.Cancel{{Epoch: 1}}}))
	expectFrames(t, a, "result 1 REASON_STALE_EPOCH EXECUTED_NO", "released 1")
}

func TestTheLeaseExpiresWithoutAWordOfTheSidecar(t *testing.T) {
	seen := newEvents()
	_, a := attach(t, worker.Worker{Open: func(_ context.Context, g *worker.Grant) (worker.Partition, error) {
		g.Go(func(ctx context.Context) error {
			seen.add("start")
			<-ctx.Done()
			seen.add("held %v", g.Held())
			return nil
		})
		return partition{}, nil
	}}, 0, 60_000)
	seen.expect(t, "start")
	check(t, a.Send(&pb.SidecarFrame{Lease: lease(0, 50)}))
	seen.expect(t, "held false")
}

func TestALostSidecarCutsOffAllEpochsBeforeTheNextAttachment(t *testing.T) {
	seen := newEvents()
	s, a := attach(t, recording(seen, gated(seen, nil)), 0, 60_000)
	check(t, a.Send(deliver(1, "a")))
	seen.expect(t, "open 1", "a")
	a.end <- errors.New("crashed")
	s.start(t, 2, 0, 60_000)
	seen.expect(t, "close 1, graceful false, held false", "open 2")
}

func TestAMessageDoesNotStartAfterItsDeadlineOrWithBadHeaders(t *testing.T) {
	_, a := attach(t, worker.Worker{Handle: gated(newEvents(), nil)}, 0, 60_000)
	frame := deliver(1, "bad", "slow", "late")
	frame.Deliver.TimeoutMs, frame.Deliver.HeadersAt, frame.Deliver.Headers = []uint32{0, 1000, 500}, []uint32{0}, [][]byte{{0xff}}
	check(t, a.Send(frame))
	expectFrames(t, a, "result 1 REASON_INVALID_ARGUMENT EXECUTED_NO", "result 3 REASON_DEADLINE_EXCEEDED EXECUTED_NO",
		"result 2 REASON_CANCELLED EXECUTED_UNKNOWN")
}

func TestAStreamKeepsToItsWindow(t *testing.T) {
	_, a := attach(t, worker.Worker{Handle: func(_ context.Context, m *worker.Message) (_ []byte, err error) {
		for err == nil {
			_, err = m.Write(make([]byte, 40_000))
		}
		return nil, err
	}}, 0, 60_000)
	window := func(id uint64, bytes uint32) {
		check(t, a.Send(&pb.SidecarFrame{Deliver: &pb.Deliver{Streams: &pb.Streams{WindowId: []uint64{id}, WindowBytes: []uint32{bytes}}}}))
	}
	frame := deliver(1, "a", "b")
	frame.Deliver.Streams = &pb.Streams{At: []uint32{0, 1}}
	check(t, a.Send(frame))
	expectFrames(t, a, "chunk of 1", "chunk of 1")
	window(2, 0)
	expectFrames(t, a, "result 2 REASON_CANCELLED EXECUTED_NO")
	window(1, 40_064)
	expectFrames(t, a, "chunk of 1")
	window(1, 0)
	expectFrames(t, a, "result 1 REASON_CANCELLED EXECUTED_UNKNOWN")
}

func TestLoadIncludesRunningHandlersAndCharges(t *testing.T) {
	_, a := attach(t, worker.Worker{Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
		m.Grant.Charge(2.5)
		<-ctx.Done()
		return nil, nil
	}}, 0, 60_000)
	check(t, a.Send(deliver(1, "a")))
	if load := receive(t, a.frames).Load; load.Charges[0] != 2.5 || load.Seconds[0] <= 0 {
		t.Fatal(load)
	}
}

func refusal(reason pb.Reason) *pb.ErrorDetail {
	return &pb.ErrorDetail{Reason: reason, NotExecuted: true}
}

func statusOf(detail *pb.ErrorDetail) error {
	with, _ := status.New(codes.Unavailable, "").WithDetails(detail)
	return with.Err()
}

func TestAPermanentRefusalEndsTheWorker(t *testing.T) {
	s := newSidecar(t)
	w := quiet(worker.Worker{Handle: echo, Address: s.address})
	served := inBackground(func() error { return w.Serve(t.Context()) })
	receive(t, s.workers).end <- statusOf(refusal(pb.Reason_REASON_NOT_READY))
	receive(t, s.workers).end <- statusOf(refusal(pb.Reason_REASON_INVALID_ARGUMENT))
	fails(t, receive(t, served), worker.ErrNotExecuted, "INVALID_ARGUMENT")
}

func (s *sidecar) client(t *testing.T) *worker.Client {
	client, err := worker.NewClient(s.address)
	check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func (s *sidecar) greet(t *testing.T) sending {
	stream := receive(t, s.senders)
	check(t, stream.Send(&pb.ResultFrame{Welcome: welcome(0)}))
	return stream
}

// answer answers the next frame: with an error, or with success if detail is nil.
func answer(t *testing.T, stream sending, detail *pb.ErrorDetail) {
	result := &pb.ResultFrame{Id: receive(t, stream.frames).Id}
	if detail != nil {
		result.Errors = []*pb.ItemError{{Detail: detail}}
	}
	check(t, stream.Send(result))
}

func TestAMessageIsSentAgainOnlyIfThatIsSafe(t *testing.T) {
	lost := &pb.ErrorDetail{Reason: pb.Reason_REASON_OWNER_LOST, Executed: pb.Executed_EXECUTED_UNKNOWN}
	s := newSidecar(t)
	client := s.client(t)
	stream := s.greet(t)
	for _, each := range []struct {
		idempotent bool
		answers    []*pb.ErrorDetail
		outcome    error
		reason     string
	}{
		{false, []*pb.ErrorDetail{refusal(pb.Reason_REASON_PARKING_FULL), nil}, nil, ""},
		{false, []*pb.ErrorDetail{refusal(pb.Reason_REASON_BAD_PARTITION)}, worker.ErrNotExecuted, "BAD_PARTITION"},
		{false, []*pb.ErrorDetail{{Reason: pb.Reason_REASON_PARKING_FULL}}, worker.ErrUnknownOutcome, "PARKING_FULL"},
		{false, []*pb.ErrorDetail{{}}, worker.ErrUnknownOutcome, "INTERNAL"},
		{false, []*pb.ErrorDetail{refusal(999)}, worker.ErrUnknownOutcome, "INTERNAL"},
		{false, []*pb.ErrorDetail{lost}, worker.ErrUnknownOutcome, "OWNER_LOST"},
		{true, []*pb.ErrorDetail{refusal(pb.Reason_REASON_DEADLINE_EXCEEDED)}, worker.ErrNotExecuted, "DEADLINE_EXCEEDED"},
		{true, []*pb.ErrorDetail{{Reason: pb.Reason_REASON_HANDLER_FAILED, Executed: lost.Executed}}, worker.ErrUnknownOutcome, "HANDLER_FAILED"},
		{true, []*pb.ErrorDetail{lost, nil}, nil, ""},
		{true, []*pb.ErrorDetail{lost, refusal(pb.Reason_REASON_BAD_PARTITION)}, worker.ErrUnknownOutcome, "BAD_PARTITION"},
	} {
		sent := sendLater(t.Context(), client, worker.Outgoing{Key: "a", Idempotent: each.idempotent})
		for _, detail := range each.answers {
			answer(t, stream, detail)
		}
		fails(t, receive(t, sent), each.outcome, each.reason)
	}
}

func TestOnlyADrainedStreamProvesThatItsMessagesDidNotRun(t *testing.T) {
	s := newSidecar(t)
	sent := sendLater(t.Context(), s.client(t), worker.Outgoing{Key: "a"})
	stream := s.greet(t)
	receive(t, stream.frames)
	check(t, stream.Send(&pb.ResultFrame{Draining: true}))
	equal(t, receive(t, stream.frames), nil) // the client has half-closed the stream
	stream.end <- statusOf(refusal(pb.Reason_REASON_DRAINING))
	stream = s.greet(t)
	receive(t, stream.frames)
	stream.end <- statusOf(refusal(pb.Reason_REASON_OVERLOADED))
	fails(t, receive(t, sent), worker.ErrUnknownOutcome, "CONNECTION_LOST")
}

func TestACallerThatGivesUpLearnsWhetherItsMessageWasSent(t *testing.T) {
	s := newSidecar(t)
	client := s.client(t)
	stream := s.greet(t)
	ctx, cancel := context.WithCancel(t.Context())
	var inFlight []<-chan error
	for range welcome(0).InFlightMax {
		inFlight = append(inFlight, sendLater(ctx, client, worker.Outgoing{Key: "a"}))
		receive(t, stream.frames)
	}
	short, stop := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer stop()
	_, err := client.Send(short, worker.Outgoing{Key: "a"})
	fails(t, err, worker.ErrNotExecuted, "DEADLINE_EXCEEDED")
	fails(t, err, context.DeadlineExceeded, "DEADLINE_EXCEEDED")
	cancel()
	err = receive(t, inFlight[0])
	fails(t, err, worker.ErrUnknownOutcome, "CANCELLED")
	fails(t, err, context.Canceled, "CANCELLED")
	queued := sendLater(t.Context(), client, worker.Outgoing{Key: "a"})
	client.Close()
	fails(t, receive(t, queued), worker.ErrNotExecuted, "DRAINING")
	added := inBackground(func() error { return client.Items("a").Add(t.Context(), worker.ItemSpec{Name: "b"}) })
	fails(t, receive(t, added), worker.ErrNotExecuted, "CONNECTION_LOST")
}

func TestABadMessageIsRefusedBeforeItIsSent(t *testing.T) {
	s := newSidecar(t)
	client := s.client(t)
	s.greet(t)
	for reason, messages := range map[string][]worker.Outgoing{
		"EMPTY_KEY": {{}}, "BAD_TARGET": {{Key: "a", Partition: new(0)}}, "BAD_PARTITION": {{Partition: new(-1)}},
		"INVALID_ARGUMENT": {{Key: "a", Headers: map[string]string{"a": "\xff"}}},
		"OVERLOADED":       {{Key: "a", Data: make([]byte, 64<<20)}},
		"PAYLOAD_TOO_LARGE": {
			{Key: strings.Repeat("x", 1025)}, {Key: "a", Data: make([]byte, 1<<20+1)},
			{Key: "a", Headers: map[string]string{"a": strings.Repeat("x", 4096)}},
		},
	} {
		for _, m := range messages {
			_, err := client.Send(t.Context(), m)
			fails(t, err, worker.ErrNotExecuted, reason)
		}
	}
}

func TestAMessageKeepsItsDataAfterItsCallerHasGivenUp(t *testing.T) {
	s := newSidecar(t)
	client := s.client(t)
	stream := s.greet(t)
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for number := range 200 {
				key := fmt.Sprintf("%d-%03d", caller, number)
				data := []byte(strings.Repeat(key, 4000))
				ctx, cancel := context.WithCancel(t.Context())
				if number%4 > 0 {
					time.AfterFunc(time.Duration(number)*time.Microsecond, cancel)
				}
				_, _ = client.Send(ctx, worker.Outgoing{Key: key, Data: data})
				cancel()
				clear(data)
			}
		})
	}
	go func() { callers.Wait(); client.Close() }()
	arrived := 0
	for frame := range stream.frames {
		for at, key := range frame.Key {
			if arrived++; string(frame.Payload[at]) != strings.Repeat(string(key), 4000) {
				t.Errorf("the data of %s was changed", key)
			}
		}
		_ = stream.Send(&pb.ResultFrame{Id: frame.Id}) // the client may have closed
	}
	if arrived < 200 {
		t.Errorf("only %d messages have arrived", arrived)
	}
}

func TestAStreamThatReachesNoSidecarIsNotExecuted(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer silent.Close()
	client, err := worker.NewClient(silent.Addr().String())
	check(t, err)
	outcome := func(ctx context.Context) (err error) {
		for _, err = range client.Stream(ctx, worker.Outgoing{Key: "a"}) {
		}
		return err
	}
	short, stop := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer stop()
	err = outcome(short)
	fails(t, err, worker.ErrNotExecuted, "DEADLINE_EXCEEDED")
	fails(t, err, context.DeadlineExceeded, "DEADLINE_EXCEEDED")
	client.Close()
	fails(t, outcome(t.Context()), worker.ErrNotExecuted, "DRAINING")
}

func TestAComputingHandlerHoldsBackNoOtherMessageOrResult(t *testing.T) {
	var stop atomic.Bool
	defer stop.Store(true)
	_, a := attach(t, worker.Worker{Concurrency: worker.ByKey, Handle: func(_ context.Context, m *worker.Message) ([]byte, error) {
		for m.Key == "long" && !stop.Load() {
		}
		return nil, nil
	}}, 0, 60_000)
	check(t, a.Send(deliver(1, "a", "long", "a")))
	expectFrames(t, a, "result 1", "result 3")
	check(t, a.Send(deliver(4, "b")))
	expectFrames(t, a, "result 4")
	stop.Store(true)
	expectFrames(t, a, "result 2")
}
