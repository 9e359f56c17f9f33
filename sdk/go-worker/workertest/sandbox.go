// Package workertest runs a worker without a cluster.
//
// A [Sandbox] takes the place of the sidecar. It serves the sidecar's protocol on a loopback port in
// the test's process, so the worker and the client run the same code as in production.
package workertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"google.golang.org/grpc"
)

const (
	waitMax         = 10 * time.Second // for each step of the worker
	payloadBytesMax = 1 << 20
	memoryBytesMax  = 64 << 20
)

// Sandbox is a cluster of one member, whose worker owns all partitions. Its methods fail if the
// worker takes more than 10 seconds for a step, or if its Open fails.
type Sandbox struct {
	// Client is connected to the sandbox. Handlers may use it too.
	Client *worker.Client
	// Address is the sandbox's address, for code that creates a client of its own.
	Address string

	server *grpc.Server
	stop   context.CancelFunc

	mu         sync.Mutex
	changed    *sync.Cond
	stream     pb.Worker_AttachServer // nil while no worker is attached
	hello      *pb.Hello
	serving    bool  // Worker.Serve is running
	served     error // what it has returned
	leaseless  bool
	partitions []*partition
	former     []uint32 // the numbers of partitions before each split
	lastID     uint64
	parked     []*message
	delivered  map[uint64]*message
}

type partition struct {
	number    uint32
	epoch     uint64
	ancestors []*pb.Ancestor
	prepared  bool
	started   bool
	revoked   bool
	released  bool
	problem   string // why Open has failed
	memory    []*pb.MemoryPiece
}

// NewSandbox starts a sandbox with a number of partitions. It panics if that number is below 1 or
// there is no loopback port. Call Close at the end.
func NewSandbox(partitions int) *Sandbox {
	if partitions < 1 {
		panic(fmt.Sprintf("workertest: the number of partitions must be at least 1, not %d", partitions))
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(fmt.Sprint("workertest: ", err))
	}
	s := &Sandbox{Address: listener.Addr().String(), server: grpc.NewServer(), delivered: map[uint64]*message{}}
	s.changed = sync.NewCond(&s.mu)
	for number := range partitions {
		s.partitions = append(s.partitions, &partition{number: uint32(number), released: true})
	}
	pb.RegisterWorkerServer(s.server, workerService{Sandbox: s})
	pb.RegisterRouterServer(s.server, routerService{Sandbox: s})
	pb.RegisterKVServer(s.server, newStore())
	go s.server.Serve(listener)
	if s.Client, err = worker.NewClient(s.Address); err != nil {
		panic(fmt.Sprint("workertest: ", err))
	}
	return s
}

// Serve runs a copy of the worker in the background, and returns once all partitions are open.
// After [Sandbox.Stop], it can run the next worker, which gets the memory of the previous one.
func (s *Sandbox) Serve(w worker.Worker) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.serving {
		return errors.New("workertest: the sandbox has a worker already")
	}
	ctx, stop := context.WithCancel(context.Background())
	w.Address, s.stop, s.serving, s.served = s.Address, stop, true, nil
	go func() {
		err := w.Serve(ctx)
		s.update(func() { s.serving, s.served = false, err })
	}()
	former := s.hello
	if err := s.await("attach", func() bool { return s.hello != former }); err != nil {
		return err
	}
	return s.assign(s.partitions...)
}

// Stop stops the worker gracefully, and returns what its Serve has returned.
func (s *Sandbox) Stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serving {
		return s.served
	}
	s.stop()
	if !s.wait(func() bool { return !s.serving }) {
		return fmt.Errorf("workertest: the worker did not stop within %v", waitMax)
	}
	return s.served
}

// Close stops the worker as Stop does, and then the sandbox.
func (s *Sandbox) Close() error {
	defer s.server.Stop()
	return errors.Join(s.Stop(), s.Client.Close())
}

// Move hands the partition of a key over gracefully, to the same worker under the next epoch. It
// returns once the partition is open again.
func (s *Sandbox) Move(key string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.partitionOf(key)
	if s.hello.GetPrepares() {
		p.prepared = false
		s.send(&pb.SidecarFrame{Prepare: []*pb.Prepare{{Partition: p.number}}})
		if err := s.await("prepare a partition", func() bool { return p.prepared }); err != nil {
			return err
		}
	}
	if err := s.takeBack(p); err != nil {
		return err
	}
	return s.assign(p)
}

// Lose cuts off the epoch of a key's partition, as after a failure. Its unanswered messages have
// an unknown outcome, and its memory is lost. Lose returns once the partition is open again.
func (s *Sandbox) Lose(key string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.partitionOf(key)
	s.send(&pb.SidecarFrame{Cancel: []*pb.Cancel{{Partition: p.number, Epoch: p.epoch}}})
	s.cutOff(p)
	return s.assign(p)
}

// Split doubles the number of partitions, and returns once all of them are open.
func (s *Sandbox) Split() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hello != nil && !s.hello.FollowsSplits {
		return errors.New("workertest: a split needs a worker with FollowsSplits")
	}
	if err := s.takeBack(s.partitions...); err != nil {
		return err
	}
	count := uint32(len(s.partitions))
	for _, parent := range s.partitions {
		ancestor := &pb.Ancestor{Partition: parent.number, Epoch: parent.epoch + 1, Partitions: count}
		s.partitions = append(s.partitions, &partition{
			number: parent.number + count, epoch: parent.epoch, memory: parent.memory,
			ancestors: slices.Concat([]*pb.Ancestor{ancestor}, parent.ancestors),
		})
	}
	s.former = append(s.former, count)
	return s.assign(s.partitions...)
}

// ExpireLease ends the worker's lease, as a frozen sidecar or a lost quorum does. The worker notices
// it before any later message: it holds messages, and cancels its items and background work.
// Until RenewLease, a move or a stop cuts the partition off.
func (s *Sandbox) ExpireLease() {
	s.update(func() {
		s.leaseless = true
		s.sendLease()
		s.endLeaselessHandovers()
	})
}

// RenewLease gives the worker its lease back, under the same epochs.
func (s *Sandbox) RenewLease() { s.update(func() { s.leaseless = false; s.sendLease() }) }

func (s *Sandbox) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// The methods below need s.mu.

func (s *Sandbox) partitionOf(key string) *partition {
	return s.partitions[worker.PartitionOf(key, len(s.partitions))]
}

// wait waits for a condition, and reports whether it holds within waitMax.
func (s *Sandbox) wait(condition func() bool) bool {
	s.changed.Broadcast() // the caller has changed the state
	late := false
	defer time.AfterFunc(waitMax, func() { s.update(func() { late = true }) }).Stop()
	for !condition() && !late {
		s.changed.Wait()
	}
	return condition()
}

// await waits until the worker has taken a step.
func (s *Sandbox) await(step string, taken func() bool) error {
	switch s.wait(func() bool { return taken() || !s.serving }); {
	case !s.serving && s.served != nil:
		return s.served
	case !s.serving:
		return errors.New("workertest: no worker is running")
	case !taken():
		return fmt.Errorf("workertest: the worker did not %s within %v", step, waitMax)
	}
	return nil
}

func (s *Sandbox) takeBack(partitions ...*partition) error {
	s.revoke(partitions)
	return s.await("release a partition", func() bool {
		return !slices.ContainsFunc(partitions, func(p *partition) bool { return !p.released })
	})
}

// assign begins the next epoch of each partition, and waits until it is open.
func (s *Sandbox) assign(partitions ...*partition) error {
	for _, p := range partitions {
		memory := p.memory
		*p = partition{number: p.number, epoch: p.epoch + 1, ancestors: p.ancestors}
		s.send(&pb.SidecarFrame{Assign: []*pb.Assign{{
			Partition: p.number, Epoch: p.epoch, Partitions: uint32(len(s.partitions)),
			FormerPartitions: s.former, Ancestors: p.ancestors, MemoryFollows: len(memory) > 0,
		}}})
		for _, piece := range memory {
			s.send(&pb.SidecarFrame{Memory: &pb.MemoryPiece{
				Partition: p.number, Epoch: p.epoch, SizeBytes: piece.SizeBytes, Offset: piece.Offset, Data: piece.Data,
			}})
		}
	}
	for _, p := range partitions {
		if err := s.await("open a partition", func() bool { return p.started || p.released }); err != nil {
			return err
		}
		if !p.started {
			return fmt.Errorf("workertest: partition %d could not be opened: %s", p.number, p.problem)
		}
	}
	return nil
}
