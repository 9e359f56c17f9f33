package worker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

const meanWork = 50 * time.Millisecond

var handlerTimes = map[string]func(*rand.Rand) float64{ // as multiples of meanWork
	"constant":    func(*rand.Rand) float64 { return 1 },
	"exponential": (*rand.Rand).ExpFloat64,
	"rarely long": func(r *rand.Rand) float64 { return float64(1+99*(r.IntN(100)/99)) / 1.99 },
}

// offer sends messages to one lane at a multiple of its capacity. It returns the share of the time
// that led to timely answers, and the shares of the messages that ended late or were refused.
func offer(t *testing.T, load float64, times string, timeout time.Duration) (useful, late, refused float64) {
	const period = 400 * meanWork
	arrivals, work := rand.New(rand.NewPCG(1, 2)), rand.New(rand.NewPCG(3, 4))
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(period)
		r := newRig(t, Worker{Handle: func(_ context.Context, m *Message) ([]byte, error) {
			took := time.Duration(handlerTimes[times](work) * float64(meanWork))
			if time.Sleep(took); time.Now().After(m.deadline) {
				late++
			} else if time.Now().Before(end) {
				useful += float64(took) / float64(period)
			}
			return nil, nil
		}}).start(1)
		for time.Now().Before(end) {
			r.send(0, "a", timeout)
			time.Sleep(time.Duration(arrivals.ExpFloat64() * float64(meanWork) / load))
		}
		pass(time.Minute)
		late, refused = late/float64(r.lastID), float64(r.Monitor.Stats().Shed)/float64(r.lastID)
	})
	return useful, late, refused
}

func TestAnOverloadedLaneKeepsAnswering(t *testing.T) {
	for _, times := range []string{"constant", "exponential"} {
		for _, load := range []float64{2, 5, 10} {
			if useful, late, _ := offer(t, load, times, time.Second); useful < 0.9 || late > 0.02 {
				t.Errorf("%s times at %v times the capacity: %.2f useful, %.3f late", times, load, useful, late)
			}
		}
	}
}

func TestALaneThatKeepsUpRefusesNothing(t *testing.T) {
	for times := range handlerTimes {
		if _, late, refused := offer(t, 0.8, times, 10*time.Second); late+refused > 0 {
			t.Errorf("%s times: %.3f late, %.3f refused", times, late, refused)
		}
	}
}

func TestABurstThatFitsIsServedInOrderAlthoughItBeginsWithLongCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		served, burst := uint64(0), &pb.Deliver{}
		r := newRig(t, Worker{Handle: func(_ context.Context, m *Message) ([]byte, error) {
			if time.Sleep(100 * time.Microsecond); m.id < 5 {
				time.Sleep(4 * time.Second)
			}
			if m.id == served {
				served++
			}
			return nil, nil
		}}).start(1)
		for id := range uint64(60_000) {
			burst.Id, burst.Epoch, burst.TimeoutMs = append(burst.Id, id), append(burst.Epoch, 1), append(burst.TimeoutMs, 30_000)
		}
		r.play(&pb.SidecarFrame{Deliver: burst})
		if pass(30 * time.Second); served != 60_000 {
			t.Errorf("served %d in order", served)
		}
	})
}

func TestMessagesBehindAStuckHandlerAreRefusedBeforeTheirDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		defer close(hang)
		r := newRig(t, Worker{Handle: func(context.Context, *Message) ([]byte, error) { <-hang; return nil, nil }}).start(1)
		go r.watch(t.Context(), func(err error) { t.Error(err) })
		for _, seconds := range []time.Duration{4, 3, 1, 2} {
			r.send(0, fmt.Sprint("k", r.lastID), seconds*time.Second)
		}
		for shed := range int64(3) {
			pass(950 * time.Millisecond)
			early := r.Monitor.Stats().Shed
			pass(30 * time.Millisecond)
			if got := r.Monitor.Stats().Shed; early != shed || got != shed+1 {
				t.Errorf("%d and then %d are refused in second %d", early, got, shed+1)
			}
			pass(20 * time.Millisecond)
		}
		pass(2 * stuckTimeout)
		r.Expect(t, 2, "a handler still runs", "key=k0", "deadline exceeded")
	})
}

func TestOnlyByKeyLetsKeysPassEachOther(t *testing.T) {
	for concurrency, want := range map[Concurrency]bool{ByPartition: false, ByKey: true, Free: false} {
		if got := (&Worker{Concurrency: concurrency}).hello().KeyOrder; got != want {
			t.Errorf("concurrency %d: %v", concurrency, got)
		}
	}
}

func TestAFullLimitIsNotTriedAgainJustBeforeTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), repeatLeftMin+2*retryPause)
		defer cancel()
		attempts := 0
		err := retrying(ctx, new(false), func() *failure { attempts++; return notExecuted(pb.Reason_REASON_OVERLOADED, "full") })
		if attempts != 2 {
			t.Errorf("%d attempts: %v", attempts, err)
		}
	})
}

func TestAnAlmostFullClientDoesNotRepeatWhatALimitHasRefused(t *testing.T) {
	full := []*pb.ItemError{{Detail: &pb.ErrorDetail{Reason: pb.Reason_REASON_OVERLOADED, NotExecuted: true}}}
	for s, final := range map[*sender]bool{{count: 1}: false, {count: unsettledMax - 9}: true, {bytes: unsettledBytesMax - 9}: true} {
		c := &call{request: &pb.SendRequest{}, done: make(chan struct{}, 1)}
		s.sent = map[uint64]*call{1: c}
		if failed := s.answer(&pb.ResultFrame{Id: []uint64{1}, Errors: full}); failed != nil || c.failed.final != final {
			t.Errorf("with %d messages and %d bytes: %v, final %v", s.count, s.bytes, failed, c.failed.final)
		}
	}
}
