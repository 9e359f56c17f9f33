package worker

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// healthAfter returns the problem in the latest report after a pause, or "no report".
func (r *rig) healthAfter(pause time.Duration) string {
	pass(pause)
	frames, _ := r.out.take()
	if len(frames) == 0 {
		return "no report"
	}
	return frames[len(frames)-1].Health.Problem
}

func checking(t *testing.T, everyMs uint32, check func(context.Context) error) *rig {
	r := newRig(t, Worker{Handle: hooks(nil).Handle, HealthCheck: check})
	r.welcome.HealthEveryMs = everyMs
	go r.reportHealth()
	return r
}

func TestEachOutcomeOfAHealthCheckIsReported(t *testing.T) {
	for want, check := range map[string]func(context.Context) error{
		"":                  func(context.Context) error { return nil },
		"refused \uFFFD":    func(context.Context) error { return errors.New("refused \xff") },
		"failed":            func(context.Context) error { return errors.New("") },
		"panic: no pool":    func(context.Context) error { panic("no pool") },
		"no answer in time": func(ctx context.Context) error { <-ctx.Done(); return nil },
		"no report":         nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			r := checking(t, 1000, check)
			if got := r.healthAfter(3500 * time.Millisecond); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			if r.hello().ChecksHealth != (check != nil) {
				t.Errorf("the hello is wrong for %q", want)
			}
		})
	}
}

func TestAHealthCheckThatHangsIsCancelledAndNeverRunsTwiceAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		r := checking(t, 1000, func(ctx context.Context) error {
			if calls.Add(1) == 1 {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if got := r.healthAfter(9500 * time.Millisecond); got == "" || calls.Load() != 1 {
			t.Errorf("got %q after %d calls", got, calls.Load())
		}
		if got := r.healthAfter(2 * time.Second); got != "" {
			t.Errorf("got %q, want a pass", got)
		}
		r.Expect(t, 1, "fails its health check")
	})
}

func TestAPassJustAtAReportIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := checking(t, 1000, func(ctx context.Context) error { sleep(ctx, 2*time.Second); return nil })
		for range 50 {
			for seconds := 1; r.healthAfter(time.Second) != ""; seconds++ {
				if seconds == 3 {
					t.Fatal("no pass was reported in three seconds")
				}
			}
		}
	})
}

func TestNoHealthCheckRunsUnlessTheSidecarAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := checking(t, 0, func(context.Context) error { t.Error("it has run"); return nil })
		if got := r.healthAfter(time.Minute); got != "no report" {
			t.Errorf("got %q", got)
		}
	})
}
