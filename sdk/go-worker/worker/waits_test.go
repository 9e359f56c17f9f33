package worker

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// stuck is a partition whose Close returns when the channel is closed.
type stuck chan struct{}

func (stuck) Handle(context.Context, *Message) ([]byte, error) { return nil, nil }
func (s stuck) Close(bool) error                               { <-s; return nil }

func TestAPartitionIsGivenBackWhileItsPreviousEpochHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang, opened := make(stuck), make(chan int64, 9)
		w := Worker{Logger: slog.New(slog.DiscardHandler), Open: func(_ context.Context, g *Grant) (Partition, error) {
			opened <- g.Epoch
			return hang, nil
		}}
		a := newAttachment(t.Context(), newServer(w, nil))
		a.welcome = &pb.Welcome{Partitions: 1}
		assign := func(epoch uint64, wait time.Duration) (released []*pb.Released) {
			if err := a.apply(&pb.SidecarFrame{Assign: []*pb.Assign{{Epoch: epoch}}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(wait)
			synctest.Wait()
			frames, _ := a.out.take()
			for _, frame := range frames {
				released = append(released, frame.Released...)
			}
			return released
		}
		assign(1, 0)
		if got := assign(2, cutOffTimeout/2); got != nil {
			t.Errorf("released too early: %v", got)
		}
		if got := assign(3, 0); len(got) != 1 || got[0].Epoch != 2 || got[0].Error != "" {
			t.Errorf("the epoch that was cut off while it waited was not released: %v", got)
		}
		if got := assign(4, cutOffTimeout); len(got) != 2 || got[1].Epoch != 4 || !strings.Contains(got[1].Error, "epoch 1 ") {
			t.Errorf("epoch 4 was not given back with its cause: %v", got)
		}
		assign(5, 0)
		close(hang)
		synctest.Wait()
		if first, second := <-opened, <-opened; first != 1 || second != 5 {
			t.Errorf("opened the epochs %d and %d", first, second)
		}
	})
}

func TestSteadyResultsDoNotHoldBackAWarmRelease(t *testing.T) {
	out := newOutbox()
	out.result(0, nil, nil)
	out.releasedWithMemory(&pb.Released{Epoch: 1}, []*pb.MemoryPiece{{}, {Offset: 1}})
	for piece := range uint64(2) {
		out.result(piece+1, nil, nil)
		frames, _ := out.take()
		if len(frames) != 2 || frames[0].Results == nil || frames[1].Memory.Offset != piece || len(frames[1].Released) != int(piece) {
			t.Fatalf("got %v, want the results and then piece %d", frames, piece)
		}
	}
}
