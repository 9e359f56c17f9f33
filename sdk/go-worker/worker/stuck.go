package worker

// This file finds application code that does not return. Go cannot stop such code, so the worker
// names it, and ends Serve if it keeps a partition from opening again.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// call calls application code as protect does, and logs it while it runs long after ctx has ended.
func (s *server) call(ctx context.Context, from source, code func() error) error {
	running, returned := context.WithCancel(context.Background())
	defer returned()
	defer context.AfterFunc(ctx, func() {
		ended := time.Now()
		if !sleep(running, overdueAfter) {
			return
		}
		s.Monitor.stuck.Add(1)
		defer s.Monitor.stuck.Add(-1)
		for again := true; again; again = sleep(running, stuckTimeout) {
			s.logOverdue(from, context.Cause(ctx), time.Since(ended))
		}
	})()
	return protect(code)
}

// call is server.call for code that the epoch's release waits for.
func (e *epoch) call(ctx context.Context, from source, code func() error) error {
	e.mu.Lock()
	e.calls[&from] = true
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.calls, &from)
	}()
	return e.server.call(ctx, from, code)
}

// callback calls code during which the partition serves nothing, and logs it if it takes long.
func (e *epoch) callback(what string, code func() error) error {
	defer time.AfterFunc(slowCallback, func() {
		e.Logger.Warn("parti: "+what+" has not returned yet", e.source(what).with("for", slowCallback)...)
	}).Stop()
	return e.call(e.alive, e.source(what), code)
}

func (s *server) logOverdue(from source, cause error, overdue time.Duration) {
	s.Logger.Warn("parti: "+from.what+" still runs although it must return",
		from.with("context", fmt.Sprint(cause), "for", overdue.Round(time.Second))...)
}

// stillRunning describes the application code that keeps the epoch from its release.
func (e *epoch) stillRunning() string {
	var names []string
	e.mu.Lock()
	for from := range e.calls {
		names = append(names, from.String())
	}
	for _, l := range e.lanes {
		if l.running != nil {
			names = append(names, l.running.source().String())
		}
	}
	e.mu.Unlock()
	slices.Sort(names)
	if len(names) == 0 {
		names = []string{"a wait for Open or Close of other partitions"}
	} else if more := len(names) - stuckNamesMax; more > 0 {
		names = append(names[:stuckNamesMax], fmt.Sprint("and ", more, " more"))
	}
	return fmt.Sprintf("epoch %d of partition %d still runs %s", e.number, e.partition, strings.Join(names, ", "))
}

// watch logs overdue handlers until ctx ends, and calls giveUp while an epoch is stuck. It counts
// its own rounds instead of reading the clock, so a pause of the process makes nothing overdue.
func (s *server) watch(ctx context.Context, giveUp func(error)) {
	for sleep(ctx, watchInterval) {
		for _, e := range s.unreleasedEpochs() {
			for _, m := range e.overdueHandlers() {
				s.logOverdue(m.source(), context.Cause(m.ctx), m.overdue)
			}
			if e.alive.Err() == nil {
				continue
			}
			if e.overdue += watchInterval; e.overdue == stuckTimeout+watchInterval {
				err := fmt.Errorf("%w: %v after it was cut off, %s", ErrStuck, stuckTimeout, e.stillRunning())
				s.Logger.Error("parti: the worker stops", "error", err)
				giveUp(err)
			}
		}
	}
}

// overdueHandlers counts a round for each handler whose context has ended, and returns the messages
// of those that are to be logged now.
func (e *epoch) overdueHandlers() (found []*Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.lanes {
		if m := l.running; m != nil && m.ctx.Err() != nil {
			if m.overdue += watchInterval; m.overdue == overdueAfter {
				e.Monitor.stuck.Add(1)
			}
			if m.overdue%stuckTimeout == overdueAfter {
				found = append(found, m)
			}
		}
	}
	return found
}

// awaitReleased gives the epochs that were cut off some time to close, and logs those that do not.
func (s *server) awaitReleased() {
	limit, cancel := context.WithTimeout(context.Background(), cutOffTimeout)
	defer cancel()
	for _, e := range s.unreleasedEpochs() {
		select {
		case <-e.released:
		case <-limit.Done():
		}
	}
	for _, e := range s.unreleasedEpochs() {
		s.Logger.Error("parti: application code still runs after its context has ended",
			"partition", e.partition, "error", e.stillRunning())
	}
}
