package workertest

import (
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// workerService is the sandbox's end of the worker's stream.
type workerService struct {
	pb.UnimplementedWorkerServer
	*Sandbox
}

func (s workerService) Attach(stream pb.Worker_AttachServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	s.update(func() { s.attach(stream, first.Hello) })
	defer s.update(func() { s.detach(stream) })
	for {
		frame, err := stream.Recv()
		if err != nil {
			return nil
		}
		s.update(func() {
			if s.stream == stream {
				s.apply(frame)
			}
		})
	}
}

// The methods below need s.mu.

func (s *Sandbox) welcome() *pb.Welcome {
	return &pb.Welcome{
		ProtocolVersion: 1, ClusterId: "sandbox", Partitions: uint32(len(s.partitions)), InFlightMax: 4096,
		PayloadBytesMax: payloadBytesMax, MemoryBytesMax: memoryBytesMax, BoottimeMs: uint64(clock.Now()),
	}
}

func (s *Sandbox) send(frame *pb.SidecarFrame) {
	if s.stream != nil {
		_ = s.stream.Send(frame) // Attach notices a broken stream
	}
}

func (s *Sandbox) sendLease() {
	lease := &pb.Lease{WrittenBoottimeMs: uint64(clock.Now())}
	if !s.leaseless {
		lease.UntilBoottimeMs = lease.WrittenBoottimeMs + uint64((24 * time.Hour).Milliseconds())
	}
	s.send(&pb.SidecarFrame{Lease: lease})
}

func (s *Sandbox) attach(stream pb.Worker_AttachServer, hello *pb.Hello) {
	s.send(&pb.SidecarFrame{Closed: "replaced", ClosedReason: pb.Reason_REASON_CONFLICT})
	s.detach(s.stream)
	if hello.GetMemoryFormat() != s.hello.GetMemoryFormat() {
		for _, p := range s.partitions {
			p.memory = nil
		}
	}
	s.stream, s.hello = stream, hello
	s.send(&pb.SidecarFrame{Welcome: s.welcome()})
	s.sendLease()
}

func (s *Sandbox) detach(stream pb.Worker_AttachServer) {
	if s.stream != stream {
		return
	}
	s.stream = nil
	for _, p := range s.partitions {
		if !p.released {
			s.cutOff(p)
		}
	}
}

func (s *Sandbox) revoke(partitions []*partition) {
	for _, p := range partitions {
		if !p.revoked && !p.released {
			p.revoked = true
			s.send(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Partition: p.number, Epoch: p.epoch, WithinMs: uint32(waitMax.Milliseconds())}}})
		}
	}
	s.endLeaselessHandovers()
}

// endLeaselessHandovers cancels the handovers that cannot be graceful, as a sidecar does after
// handover_ms.
func (s *Sandbox) endLeaselessHandovers() {
	for _, p := range s.partitions {
		if s.leaseless && p.revoked && !p.released {
			s.send(&pb.SidecarFrame{Cancel: []*pb.Cancel{{Partition: p.number, Epoch: p.epoch}}})
		}
	}
}

func (s *Sandbox) cutOff(p *partition) {
	p.released, p.memory = true, nil
	for id, m := range s.delivered {
		if m.partition == p {
			delete(s.delivered, id)
			m.finish(nil, failure(pb.Reason_REASON_WORKER_LOST, pb.Executed_EXECUTED_UNKNOWN, "the epoch was cut off"))
		}
	}
}

// current returns a partition, or a discarded one if the epoch is over.
func (s *Sandbox) current(number uint32, epoch uint64) *partition {
	if p := s.partitions[number]; p.epoch == epoch {
		return p
	}
	return &partition{}
}

func (s *Sandbox) apply(frame *pb.WorkerFrame) {
	for _, started := range frame.Started {
		s.current(started.Partition, started.Epoch).started = true
	}
	if frame.Results != nil {
		s.answer(frame.Results)
	}
	if piece := frame.Memory; piece != nil && piece.SizeBytes <= memoryBytesMax {
		p := s.current(piece.Partition, piece.Epoch)
		p.memory = append(p.memory, piece)
	}
	for _, released := range frame.Released {
		p := s.current(released.Partition, released.Epoch)
		p.released, p.problem = true, released.Error
	}
	for _, number := range frame.Prepared {
		s.partitions[number].prepared = true
	}
	if frame.Closing {
		s.revoke(s.partitions)
	}
	s.deliverParked()
}
