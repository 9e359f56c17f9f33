package workertest

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// message is a message from its arrival to its outcome. Sandbox.mu guards it.
type message struct {
	id        uint64
	number    uint32 // of the partition, if key is empty
	key       []byte
	payload   []byte
	headers   []byte
	deadline  time.Time
	streamed  bool
	partition *partition // where it was delivered
	epoch     uint64
	chunks    [][]byte
	done      bool
	reply     []byte
	failure   *pb.ErrorDetail
}

func (m *message) finish(reply []byte, failure *pb.ErrorDetail) {
	m.done, m.reply, m.failure = true, reply, failure
}

func failure(reason pb.Reason, executed pb.Executed, text string) *pb.ErrorDetail {
	return &pb.ErrorDetail{Reason: reason, Executed: executed, NotExecuted: executed == pb.Executed_EXECUTED_NO, Message: text}
}

// routerService is the sandbox's end of the clients' calls.
type routerService struct {
	pb.UnimplementedRouterServer
	*Sandbox
}

// StreamAddress names no socket, so that streams use gRPC.
func (routerService) StreamAddress(context.Context, *pb.StreamAddressRequest) (*pb.StreamAddressReply, error) {
	return &pb.StreamAddressReply{}, nil
}

func (s routerService) SendStream(stream pb.Router_SendStreamServer) error {
	var writing sync.Mutex
	var answering sync.WaitGroup
	defer answering.Wait()
	var welcome *pb.Welcome
	s.update(func() { welcome = s.welcome() })
	_ = stream.Send(&pb.ResultFrame{Welcome: welcome}) // Recv notices a broken stream
	for {
		frame, err := stream.Recv()
		if err != nil {
			return nil
		}
		for at, id := range frame.Id {
			m := &message{number: frame.Partition[at], key: frame.Key[at], payload: frame.Payload[at]}
			m.deadline = time.Now().Add(time.Duration(frame.TimeoutMs[at]) * time.Millisecond)
			if number := slices.Index(frame.HeadersAt, uint32(at)); number >= 0 {
				m.headers = frame.Headers[number]
			}
			s.update(func() { s.admit(m) })
			answering.Go(func() {
				s.follow(stream.Context(), m, nil)
				result := &pb.ResultFrame{Id: []uint64{id}, Epoch: []uint64{m.epoch}, Payload: [][]byte{m.reply}}
				if m.failure != nil {
					result.Errors = []*pb.ItemError{{Detail: m.failure}}
				}
				writing.Lock()
				defer writing.Unlock()
				_ = stream.Send(result)
			})
		}
	}
}

func (s routerService) Stream(request *pb.SendRequest, stream pb.Router_StreamServer) error {
	m := &message{number: request.GetPartition(), key: request.Key, payload: request.Payload, streamed: true}
	m.headers, _ = proto.Marshal(request.Headers) // they were just decoded
	deadline, _ := stream.Context().Deadline()
	m.deadline = cmp.Or(deadline, time.Now().Add(30*time.Second))
	s.update(func() { s.admit(m) })
	write := func(chunk []byte) { _ = stream.Send(&pb.Chunk{Payload: chunk}) } // a failure ends the context
	if s.follow(stream.Context(), m, write); m.failure != nil {
		failed, _ := status.New(codes.Unknown, m.failure.Message).WithDetails(m.failure)
		return failed.Err()
	}
	if len(m.reply) > 0 {
		write(m.reply)
	}
	return nil
}

// follow passes the chunks of a message to write, until the message has an outcome.
func (s *Sandbox) follow(ctx context.Context, m *message, write func([]byte)) {
	ctx, cancel := context.WithDeadline(ctx, m.deadline)
	defer cancel()
	defer context.AfterFunc(ctx, func() { s.update(func() { s.abandon(m) }) })()
	s.mu.Lock()
	defer s.mu.Unlock()
	for !m.done || len(m.chunks) > 0 {
		if len(m.chunks) == 0 {
			s.changed.Wait()
			continue
		}
		chunk := m.chunks[0]
		m.chunks = m.chunks[1:]
		s.mu.Unlock()
		write(chunk)
		s.mu.Lock()
		s.sendWindow(m, len(chunk)+64)
	}
}

// The methods below need s.mu.

func (s *Sandbox) sendWindow(m *message, bytes int) {
	if m.streamed && s.delivered[m.id] != nil {
		streams := &pb.Streams{WindowId: []uint64{m.id}, WindowBytes: []uint32{uint32(bytes)}}
		s.send(&pb.SidecarFrame{Deliver: &pb.Deliver{Streams: streams}})
	}
}

func (s *Sandbox) abandon(m *message) {
	executed := pb.Executed_EXECUTED_NO
	if s.delivered[m.id] != nil {
		executed = pb.Executed_EXECUTED_UNKNOWN
	}
	s.sendWindow(m, 0)
	delete(s.delivered, m.id)
	if !m.done {
		m.finish(nil, failure(pb.Reason_REASON_DEADLINE_EXCEEDED, executed, "no answer within the timeout"))
	}
}

func (s *Sandbox) admit(m *message) {
	if len(m.key) == 0 && int(m.number) >= len(s.partitions) {
		m.finish(nil, failure(pb.Reason_REASON_BAD_PARTITION, pb.Executed_EXECUTED_NO, "no such partition"))
		return
	}
	s.lastID++
	m.id, s.parked = s.lastID, append(s.parked, m)
	s.deliverParked()
}

// deliverParked delivers the messages whose partitions are open, in the order of their arrival.
func (s *Sandbox) deliverParked() {
	slices.SortFunc(s.parked, func(a, b *message) int { return cmp.Compare(a.id, b.id) })
	s.parked = slices.DeleteFunc(s.parked, func(m *message) bool { return m.done || s.deliver(m) })
}

func (s *Sandbox) deliver(m *message) bool {
	p := s.partitionOf(string(m.key))
	if len(m.key) == 0 {
		p = s.partitions[m.number]
	}
	if !p.started || p.revoked || p.released {
		return false
	}
	m.partition, m.epoch, s.delivered[m.id] = p, p.epoch, m
	frame := &pb.Deliver{
		Id: []uint64{m.id}, Partition: []uint32{p.number}, Epoch: []uint64{p.epoch}, Key: [][]byte{m.key},
		Payload: [][]byte{m.payload}, HeadersAt: []uint32{0}, Headers: [][]byte{m.headers},
		TimeoutMs: []uint32{uint32(max(1, time.Until(m.deadline).Milliseconds()))},
	}
	if m.streamed {
		frame.Streams = &pb.Streams{At: []uint32{0}}
	}
	s.send(&pb.SidecarFrame{Deliver: frame})
	return true
}

func (s *Sandbox) answer(results *pb.Results) {
	for at, id := range results.Chunks.GetId() {
		if m := s.delivered[id]; m != nil {
			m.chunks = append(m.chunks, results.Chunks.Payload[at])
		}
	}
	failures := map[int]*pb.ErrorDetail{}
	for _, each := range results.Errors {
		failures[int(each.Position)] = failure(each.Detail.Reason, each.Detail.Executed, each.Detail.Message)
	}
	for at, id := range results.Id {
		m := s.delivered[id]
		delete(s.delivered, id)
		if m != nil && failures[at].GetReason() == pb.Reason_REASON_STALE_EPOCH {
			s.parked = append(s.parked, m)
		} else if m != nil {
			m.finish(results.Payload[at], failures[at])
		}
	}
}
