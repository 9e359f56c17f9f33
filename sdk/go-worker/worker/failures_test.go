package worker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

var allCode = []string{"Prepare", "Open", aHandler, "background work", "Memory", "Close"}

// cutOffIn takes an epoch through its life, and cuts it off while code runs as the function what.
func cutOffIn(t *testing.T, what string, code func(context.Context) error) *rig {
	r := newRig(t, hooks(func(ctx context.Context, called string) error {
		if called != what {
			return nil
		}
		return code(ctx)
	}).worker()).start(1)
	r.send(0, "alice", time.Hour)
	r.play(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Epoch: 1}}})
	r.play(&pb.SidecarFrame{Cancel: []*pb.Cancel{{Epoch: 1}}})
	return r
}

func TestEveryFailureAfterTheEndOfAContextIsLogged(t *testing.T) {
	lost := errors.New("rows were lost")
	for _, what := range allCode {
		for _, each := range []struct {
			end  func(context.Context) error
			text string // of the line at the level ERROR
		}{
			{func(context.Context) error { return lost }, "rows were lost"},
			{func(ctx context.Context) error { return errors.Join(ctx.Err(), lost) }, "rows were lost"},
			{func(context.Context) error { return context.DeadlineExceeded }, "deadline exceeded"},
			{func(context.Context) error { return (*Error)(nil) }, "<nil>"},
			{func(context.Context) error { panic("boom") }, "failures_test.go"},
			{context.Context.Err, ""},
			{context.Cause, ""},
		} {
			synctest.Test(t, func(t *testing.T) {
				r := cutOffIn(t, what, func(ctx context.Context) error { time.Sleep(time.Second); return each.end(ctx) })
				pass(time.Minute)
				r.Expect(t, min(1, len(each.text)), "ERROR", "partition=0", each.text)
				r.Expect(t, 0, "INFO", "interrupted")
				if stats := r.Monitor.Stats(); each.text != "" && stats.Failed+stats.WorkFailures != 1 {
					t.Errorf("%s: %+v", what, stats)
				}
			})
		}
	}
}

func TestAWrappedCancellationIsLoggedButIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := cutOffIn(t, "background work", func(ctx context.Context) error {
			<-ctx.Done()
			return fmt.Errorf("last save: %w", context.Cause(ctx))
		})
		r.Expect(t, 1, "INFO", "last save")
		r.Expect(t, 0, "ERROR")
	})
}

func TestAnAbandonedPrepareIsStillWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, hooks(func(context.Context, string) error { time.Sleep(time.Minute); panic("boom") }).worker())
		r.play(&pb.SidecarFrame{Prepare: []*pb.Prepare{{Partition: 7}}})
		r.play(&pb.SidecarFrame{Prepare: []*pb.Prepare{{Partition: 7, Abandoned: true}}})
		pass(time.Minute)
		r.Expect(t, 1, "Prepare still runs", "partition=7")
		r.Expect(t, 1, "Prepare failed", "boom")
	})
}

func TestEveryStuckFunctionIsNamedAndGivenUpAfterAMinute(t *testing.T) {
	for _, what := range allCode {
		synctest.Test(t, func(t *testing.T) {
			r := cutOffIn(t, what, func(context.Context) error { time.Sleep(2 * stuckTimeout); return nil })
			stop, giveUp := context.WithCancelCause(t.Context())
			go r.watch(t.Context(), giveUp)
			pass(stuckTimeout)
			r.Expect(t, 1, what+" still runs", "partition=0")
			if stuck := r.Monitor.Stats().Stuck; stuck != 1 || stop.Err() != nil {
				t.Errorf("%s: %d are stuck, and the worker has %v", what, stuck, stop.Err())
			}
			pass(stuckTimeout)
			name := strings.Replace(what, aHandler, `"alice"`, 1)
			if err := context.Cause(stop); !errors.Is(err, ErrStuck) || !strings.Contains(err.Error(), name) || r.Monitor.Stats().Stuck != 0 {
				t.Errorf("%s: got %v and %+v", what, err, r.Monitor.Stats())
			}
		})
	}
}

// cuttingSidecar assigns a partition, and cuts it off once it has started.
type cuttingSidecar struct{ pb.UnimplementedWorkerServer }

func (cuttingSidecar) Attach(stream pb.Worker_AttachServer) error {
	err := stream.Send(&pb.SidecarFrame{Welcome: &pb.Welcome{ProtocolVersion: 1, Partitions: 1}, Assign: []*pb.Assign{{Epoch: 1}}})
	for err == nil {
		var frame *pb.WorkerFrame
		if frame, err = stream.Recv(); frame.GetStarted() != nil {
			err = stream.Send(&pb.SidecarFrame{Cancel: []*pb.Cancel{{Epoch: 1}}})
		}
	}
	return nil
}

func TestServeReturnsWhenAnEpochIsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, sidecar, hang := bufconn.Listen(1<<16), grpc.NewServer(), make(stuck)
		defer close(hang)
		pb.RegisterWorkerServer(sidecar, cuttingSidecar{})
		go sidecar.Serve(listener)
		defer sidecar.Stop()
		conn, _ := grpc.NewClient("passthrough:///memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return listener.Dial() }))
		defer conn.Close()
		w := Worker{Logger: new(Log).Logger(), Open: func(context.Context, *Grant) (Partition, error) { return hang, nil }}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := newServer(w, conn).serve(ctx); !errors.Is(err, ErrStuck) || ctx.Err() != nil {
			t.Errorf("got %v", err)
		}
	})
}

func TestFrequentErrorsAreCountedAndHideNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Worker{Handle: func(_ context.Context, m *Message) ([]byte, error) {
			if m.Key == "boom" {
				panic(m.Key)
			}
			return nil, errors.New(m.Key)
		}}).start(1)
		for number := range 100 {
			r.send(0, fmt.Sprint("no order ", number), time.Second)
		}
		r.send(0, "disk full", time.Second)
		for number := range 100 {
			r.send(0, "unique"+strings.Repeat("x", number), time.Second)
		}
		r.send(0, "boom", time.Second)
		for number := range 100 {
			r.report(t.Context(), "failed", source{set: "tenants", item: fmt.Sprint(number)}, errors.New("no broker"))
		}
		for text, lines := range map[string]int{"no order": 1, "disk full": 1, "unique": failureKindsMax - 1, "boom": 1, "no broker": 100} {
			r.Expect(t, lines, text)
		}
		r.failures.flush()
		r.Expect(t, 1, "no order 99", "repeats=99")
		r.Expect(t, 1, "unique", fmt.Sprint("repeats=", 101-failureKindsMax))
	})
}

func TestAWarmMoveThatCannotWorkIsLoggedOnce(t *testing.T) {
	warm := hooks(func(context.Context, string) error { return nil }).worker()
	for text, w := range map[string]Worker{
		"memory_bytes_max is 0": warm,
		"set MemoryFormat":      {Open: warm.Open},
		"plainPartition has no method Memory": {MemoryFormat: "v1", Open: func(context.Context, *Grant) (Partition, error) {
			return plainPartition(nil), nil
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, w).start(2)
			r.play(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Epoch: 1}, {Partition: 1, Epoch: 1}}})
			r.Expect(t, 1, "WARN", text)
		})
	}
}

func TestARetryLogsEachNewKindOfError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, pauses := new(Log), reconnects()
		for _, text := range []string{"refused 1", "refused 2", "malformed"} {
			pauses.retry(t.Context(), log.Logger(), "failed", errors.New(text))
		}
		log.Expect(t, 1, "refused")
		log.Expect(t, 1, "malformed")
	})
}

func TestOnlyAFailedCallMakesAFailureIndirect(t *testing.T) {
	e, m := &epoch{alive: t.Context()}, &Message{ctx: &lazyContext{parent: t.Context()}}
	for err, want := range map[error]bool{
		errors.New("sold out"): false,
		(*Error)(nil):          false,
		fmt.Errorf("no order: %w", invalid(errors.New("key"))): true,
	} {
		if got := e.detailOf(m, err); got.Indirect != want {
			t.Errorf("got %v", got)
		}
	}
}
