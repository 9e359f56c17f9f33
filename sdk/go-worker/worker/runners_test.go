package worker

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// recorder is a stream that records the ids in its frames.
type recorder[Out, In any] struct {
	duplex[Out, In]
	mu     sync.Mutex
	frames [][]uint64
}

func (r *recorder[Out, In]) Send(frame *Out) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch frame := any(frame).(type) {
	case *pb.WorkerFrame:
		r.frames = append(r.frames, frame.Results.GetId())
	case *pb.SendFrame:
		r.frames = append(r.frames, frame.Id)
	}
	return nil
}

func (*recorder[Out, In]) CloseSend() error { return nil }

// written returns the ids of each frame, once all other goroutines wait.
func (r *recorder[Out, In]) written() [][]uint64 {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.frames)
}

// laneModel holds the unanswered ids of each lane. Only a closed gate keeps a lane from advancing.
type laneModel struct {
	queues   map[string][]uint64
	answered []uint64
}

func (m *laneModel) advance(gates map[uint64]chan struct{}) (blocked []uint64) {
	for name, queue := range m.queues {
		for len(queue) > 0 && gates[queue[0]] == nil {
			m.answered, queue = append(m.answered, queue[0]), queue[1:]
		}
		if m.queues[name] = queue; len(queue) > 0 {
			blocked = append(blocked, queue[0])
		}
	}
	slices.Sort(m.answered)
	return blocked
}

func TestABlockedHandlerHoldsBackOnlyItsOwnLane(t *testing.T) {
	for seed := range uint64(90) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { playLanes(t, Concurrency(seed%3), rand.New(rand.NewPCG(seed, 1))) })
		})
	}
}

// playLanes delivers messages whose handlers return, block or end their goroutine, and opens gates.
func playLanes(t *testing.T, concurrency Concurrency, random *rand.Rand) {
	var behaviours sync.Map // by message id
	r := newRig(t, Worker{Concurrency: concurrency, Handle: func(_ context.Context, m *Message) ([]byte, error) {
		behave, _ := behaviours.Load(m.id)
		behave.(func())()
		return nil, nil
	}}).start(4)
	stream := &recorder[pb.WorkerFrame, pb.SidecarFrame]{}
	go r.out.write(t.Context(), stream)
	gates, model := map[uint64]chan struct{}{}, laneModel{queues: map[string][]uint64{}}
	compare := func() {
		blocked, got := model.advance(gates), slices.Concat(stream.written()...)
		if slices.Sort(got); !slices.Equal(got, model.answered) || r.Monitor.Stats().Running != int64(len(blocked)) {
			t.Fatalf("%v are answered and %d run, want %v and %v", got, r.Monitor.Stats().Running, model.answered, blocked)
		}
	}
	for step := 0; step < 12 || len(gates) > 0; step++ {
		frame := &pb.Deliver{}
		for range random.IntN(max(1, 12-step)) {
			r.lastID++
			id, partition, key := r.lastID, random.Uint32N(4), fmt.Sprint(random.IntN(3))
			frame.Id, frame.Partition = append(frame.Id, id), append(frame.Partition, partition)
			frame.Epoch, frame.Key = append(frame.Epoch, 1), append(frame.Key, []byte(key))
			name := fmt.Sprint([]any{partition, key, id}[:concurrency+1])
			model.queues[name] = append(model.queues[name], id)
			gate, kind := make(chan struct{}), random.IntN(6)
			if behaviours.Store(id, []func(){func() { <-gate }, runtime.Goexit, func() {}}[min(kind, 2)]); kind == 0 {
				gates[id] = gate
			}
		}
		r.play(&pb.SidecarFrame{Deliver: frame})
		compare()
		for _, id := range slices.Sorted(maps.Keys(gates)) {
			if random.IntN(3) == 0 {
				close(gates[id])
				delete(gates, id)
			}
		}
		compare()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if left := r.runners; left.active != 0 || left.spares != 0 {
		t.Errorf("runners are left: %+v", left)
	}
}
