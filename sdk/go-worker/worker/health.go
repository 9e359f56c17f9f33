package worker

import (
	"cmp"
	"context"
	"fmt"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// healthRun is one call of HealthCheck.
type healthRun struct {
	began   time.Time
	done    chan struct{}
	problem string // valid once done is closed
}

func (r *healthRun) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// reportHealth reports the result of HealthCheck at the sidecar's interval, until the stream ends.
// A check that hangs has failed, so a report never waits longer for it.
func (a *attachment) reportHealth() {
	interval := time.Duration(a.welcome.HealthEveryMs) * time.Millisecond
	if a.HealthCheck == nil || interval == 0 {
		return
	}
	var run *healthRun
	for failing, ended := false, true; ; {
		if ended { // as last reported: a pass just after that report must not be lost
			run = a.runningHealthCheck()
		}
		next := time.Now().Add(interval)
		select {
		case <-run.done:
		case <-time.After(interval):
		case <-a.ctx.Done():
			return
		}
		ended = run.ended()
		report := run.report(ended)
		a.out.add(len(report.Problem), func(frame *pb.WorkerFrame) { frame.Health = report })
		if failed := report.Problem != ""; failed != failing && a.ctx.Err() == nil {
			if failing = failed; failed {
				a.Logger.Warn("parti: this worker fails its health check", "error", report.Problem)
			} else {
				a.Logger.Info("parti: this worker passes its health check again")
			}
		}
		if !sleep(a.ctx, time.Until(next)) {
			return
		}
	}
}

// runningHealthCheck starts HealthCheck unless it still runs, also for an earlier attachment.
func (a *attachment) runningHealthCheck() *healthRun {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.health != nil && !a.health.ended() {
		return a.health
	}
	run := &healthRun{began: time.Now(), done: make(chan struct{}), problem: "the check did not return"}
	a.health = run
	go func() {
		defer close(run.done)
		defer func() {
			if crash := recover(); crash != nil {
				a.Monitor.panics.Add(1)
				run.problem = fmt.Sprint("panic: ", crash)
			}
		}()
		ctx, cancel := context.WithTimeout(a.ctx, healthCheckTimeout)
		defer cancel()
		if err := a.HealthCheck(ctx); err != nil {
			run.problem = cmp.Or(fmt.Sprint(err), "failed")
		} else {
			run.problem = ""
		}
	}()
	return run
}

func (r *healthRun) report(ended bool) *pb.HealthReport {
	took := time.Since(r.began)
	// It has no duration, or the operator would rewrite the cluster's status each second.
	problem := "no answer in time"
	if ended {
		problem = wireText(r.problem)
	}
	return &pb.HealthReport{Check: "health check", Problem: problem, TookMs: milliseconds(took)}
}
