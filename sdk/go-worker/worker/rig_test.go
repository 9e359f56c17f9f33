package worker

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// Log collects the lines of a logger.
type Log struct {
	mu    sync.Mutex
	lines []string
}

func (l *Log) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *Log) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

// Expect checks the number of lines that contain all parts.
func (l *Log) Expect(t *testing.T, want int, parts ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	got := 0
	for _, line := range l.lines {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			got++
		}
	}
	if got != want {
		t.Errorf("%d lines have %q, want %d:\n%s", got, parts, want, strings.Join(l.lines, ""))
	}
}

// rig is an attachment without a stream, for tests in virtual time. Its lease does not expire.
type rig struct {
	*attachment
	Log
	t      *testing.T
	lastID uint64
}

func newRig(t *testing.T, w Worker) *rig {
	r := &rig{t: t}
	w.Logger = r.Log.Logger()
	w, err := w.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	r.attachment = newAttachment(t.Context(), newServer(w, nil))
	r.welcome = &pb.Welcome{Partitions: 64, PayloadBytesMax: 1 << 20}
	r.lease.set(clock.Now() + time.Hour.Milliseconds())
	return r
}

// play applies a frame, and waits for the worker's reaction.
func (r *rig) play(frame *pb.SidecarFrame) {
	if err := r.apply(frame); err != nil {
		r.t.Fatal(err)
	}
	synctest.Wait()
}

func (r *rig) start(partitions uint32) *rig {
	for partition := range partitions {
		r.play(&pb.SidecarFrame{Assign: []*pb.Assign{{Partition: partition, Epoch: 1}}})
	}
	return r
}

func (r *rig) send(partition uint32, key string, timeout time.Duration) {
	r.lastID++
	r.play(&pb.SidecarFrame{Deliver: &pb.Deliver{
		Id: []uint64{r.lastID}, Partition: []uint32{partition}, Epoch: []uint64{1},
		Key: [][]byte{[]byte(key)}, TimeoutMs: []uint32{milliseconds(timeout)},
	}})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// hooks is a partition that passes each call of application code to one function.
type hooks func(ctx context.Context, what string) error

func (h hooks) Handle(ctx context.Context, _ *Message) ([]byte, error) { return nil, h(ctx, aHandler) }
func (h hooks) Memory() ([]byte, error)                                { return []byte{1}, h(context.Background(), "Memory") }
func (h hooks) Close(bool) error                                       { return h(context.Background(), "Close") }

func (h hooks) worker() Worker {
	return Worker{
		MemoryFormat: "v1",
		Prepare:      func(ctx context.Context, _ int) (any, error) { return nil, h(ctx, "Prepare") },
		Open: func(ctx context.Context, g *Grant) (Partition, error) {
			g.Go(func(ctx context.Context) error { return h(ctx, "background work") })
			return h, h(ctx, "Open")
		},
	}
}
