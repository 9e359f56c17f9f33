package parti

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	sandboxTurnTimeout = time.Minute
	rememberCalls      = 5 * time.Minute
	nestingMax         = 6
	dueRunsMax         = 100_000
)

// Sandbox stands in for a cluster in unit tests. It is a [Caller] that runs the real dispatcher
// over state in memory: every value passes through JSON, and ids work as in a cluster. Reminders
// and tells run only during Advance. It is safe for concurrent use.
type Sandbox struct {
	mutex      sync.Mutex // guards all fields, and those of the cells and receipts
	now        time.Time
	dispatcher *dispatcher
	cells      map[entityID]*cell
	receipts   map[receiptID]*receipt
	agenda     agenda
}

type cell struct {
	turn    chan struct{} // full while a turn runs
	changed chan struct{} // closed and replaced at each commit
	state   json.RawMessage
	version int
}

type receiptID struct {
	kind, method, key, id string
}

// receipt is the record of a call with an id.
type receipt struct {
	args   json.RawMessage
	until  time.Time
	done   *answer // nil until the call has finished or is cancelled
	chunks []json.RawMessage
	stop   context.CancelFunc
}

// NewSandbox returns a sandbox that serves kinds.
func NewSandbox(kinds ...AnyKind) *Sandbox {
	s := &Sandbox{cells: map[entityID]*cell{}, receipts: map[receiptID]*receipt{}}
	s.agenda.rows = map[dueName]*due{}
	s.SetNow(time.Now())
	s.dispatcher = newDispatcher(kinds, s, func(*invocation, error) {})
	return s
}

// Now returns the time of the sandbox.
func (s *Sandbox) Now() (now time.Time) {
	s.locked(func() { now = s.now })
	return now
}

// SetNow sets the time of the sandbox, and runs nothing.
func (s *Sandbox) SetNow(now time.Time) { s.locked(func() { s.now = time.UnixMilli(now.UnixMilli()) }) }

// Restart serves other kinds, as after a deployment. Saved state, reminders and ids stay.
func (s *Sandbox) Restart(kinds ...AnyKind) {
	if len(kinds) > 0 {
		s.locked(func() { s.dispatcher = newDispatcher(kinds, s, s.dispatcher.report) })
	}
}

// Advance moves the clock, and runs all reminders and tells that become due. The clock stops at the
// time of each reminder that does not repeat, so one that renews itself runs each time. A periodic
// reminder runs once for each stop, with its MissedTicks. Advance returns the errors of the turns
// that failed, which a later Advance retries as a cluster would.
func (s *Sandbox) Advance(d time.Duration) (failures error) {
	end := s.Now().Add(d.Round(time.Millisecond))
	for stop := (time.Time{}); !stop.Equal(end); {
		s.locked(func() {
			stop = s.agenda.nextStop(s.now, end)
			s.now = stop
		})
		for runs := 0; ; {
			var rows []*due
			if s.locked(func() { rows = s.agenda.dueAt(s.now) }); len(rows) == 0 {
				break
			}
			if runs += len(rows); runs > dueRunsMax {
				return fmt.Errorf("parti: over %d tells or reminders at one time: do they form a loop?", dueRunsMax)
			}
			for _, row := range rows {
				failures = errors.Join(failures, s.runDue(row, end))
			}
		}
	}
	return failures
}

func (s *Sandbox) locked(work func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	work()
}

func (s *Sandbox) route(ctx context.Context) (backend, *invocation) { return s, invocationOf(ctx) }

func (s *Sandbox) cell(id entityID) (c *cell) {
	s.locked(func() {
		if c = s.cells[id]; c == nil {
			c = &cell{turn: make(chan struct{}, 1), changed: make(chan struct{})}
			s.cells[id] = c
		}
	})
	return c
}

func (s *Sandbox) modeOf(c call) (found mode, err error) {
	if s.locked(func() { found = s.dispatcher.method(c.kind, c.method).mode }); found == "" {
		err = newError("NOT_FOUND", ExecutedNo, "there is no method %s.%s", c.kind, c.method)
	} else if !found.writes() && c.depth > nestingMax {
		err = newError("INVALID_ARGUMENT", ExecutedNo, "calls are nested over %d deep", nestingMax)
	}
	return found, err
}

func (s *Sandbox) call(ctx context.Context, c call) (json.RawMessage, error) {
	mode, err := s.modeOf(c)
	if err != nil {
		return nil, err
	}
	if !mode.writes() {
		s.locked(func() {
			// The answer is not remembered, but the method's own calls would get their first answers.
			r := s.receipt(c)
			if err = r.checkArguments(c); err == nil && r.done == nil {
				r.args, r.done = c.args, &answer{}
			}
		})
		if err != nil {
			return nil, err
		}
		l := line{ID: fmt.Sprintf("%x", show([]string{c.kind, c.method, c.key, c.id})), Depth: c.depth}
		done, _ := s.run(ctx, tell{c.kind, c.method, c.key, c.args}, l, nil)
		return done.result()
	}
	chunks := []json.RawMessage{}
	result, err := s.turn(ctx, c, func(chunk json.RawMessage) error {
		chunks = append(chunks, chunk)
		return nil
	})
	if mode == modeStream {
		result = show(chunks)
	}
	return result, err
}

// turn runs the turn of a call after the entity's earlier ones, or repeats its remembered answer.
func (s *Sandbox) turn(ctx context.Context, c call, emit func(json.RawMessage) error) (json.RawMessage, error) {
	ctx, stop := context.WithTimeout(ctx, timeLeft(ctx, callTimeout))
	defer stop()
	id := entityID{c.kind, c.key}
	cell := s.cell(id)
	select {
	case cell.turn <- struct{}{}:
		defer func() { <-cell.turn }()
	case <-ctx.Done():
		return nil, interrupted(ctx, nil, ExecutedNo)
	}
	var r *receipt
	var known *answer
	s.locked(func() {
		r = s.receipt(c)
		if known = r.done; known == nil {
			r.args, r.stop, r.chunks = c.args, stop, nil
		}
	})
	if known != nil {
		return r.repeat(c, emit)
	}
	done, version := s.run(ctx, tell{c.kind, c.method, c.key, c.args}, line{CallID: c.id}, func(chunk json.RawMessage) error {
		r.chunks = append(r.chunks, chunk)
		return emit(chunk)
	})
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if r.done != nil { // cancelled meanwhile
		r.chunks = nil
		return r.done.result()
	}
	if ctx.Err() != nil {
		return nil, interrupted(ctx, nil, ExecutedUnknown)
	}
	if done = s.commit(id, done, version); done.OK != nil || done.Error != "" {
		r.done = &done
	}
	return done.result()
}

// receipt returns the record of a call, which is new unless the call is remembered.
func (s *Sandbox) receipt(c call) *receipt {
	id := receiptID{c.kind, c.method, c.key, c.id}
	if r := s.receipts[id]; r == nil || r.done != nil && s.now.After(r.until) {
		s.receipts[id] = &receipt{until: s.now.Add(callTimeout + rememberCalls), stop: func() {}}
	}
	return s.receipts[id]
}

func (r *receipt) checkArguments(c call) error {
	if r.args != nil && c.depth == 0 && string(r.args) != string(c.args) {
		return newError("CONFLICT", ExecutedNo, "the id %s was used with other arguments", c.id)
	}
	return nil
}

func (r *receipt) repeat(c call, emit func(json.RawMessage) error) (json.RawMessage, error) {
	if err := r.checkArguments(c); err != nil {
		return nil, err
	}
	for _, chunk := range r.chunks {
		if err := emit(chunk); err != nil {
			return nil, err
		}
	}
	return r.done.result()
}

func (s *Sandbox) cancel(_ context.Context, c call) (cancelled bool, err error) {
	if _, err = s.modeOf(c); err == nil {
		s.locked(func() {
			r := s.receipt(c)
			if r.done == nil {
				r.done = &answer{Error: "Cancelled"}
				r.stop()
			}
			cancelled = r.done.Error == "Cancelled"
		})
	}
	return cancelled, err
}

func (s *Sandbox) stream(ctx context.Context, c call, yield func(json.RawMessage) bool) error {
	mode, err := s.modeOf(c)
	if err != nil {
		return err
	}
	if !mode.writes() {
		return s.watch(ctx, c, yield)
	}
	// The turn waits while the loop's body runs, so leaving the loop always rolls it back.
	chunks, resume := make(chan json.RawMessage), make(chan struct{})
	ctx, leave := context.WithCancel(ctx)
	go func() {
		defer close(chunks)
		_, err = s.turn(ctx, c, func(chunk json.RawMessage) error {
			chunks <- chunk
			select {
			case <-resume:
			case <-ctx.Done():
			}
			return ctx.Err()
		})
	}()
	defer func() {
		leave()
		for range chunks {
		}
	}()
	for chunk := range chunks {
		if !yield(chunk) {
			return nil
		}
		select {
		case resume <- struct{}{}:
		case <-ctx.Done():
		}
	}
	return err
}

func (s *Sandbox) watch(ctx context.Context, c call, yield func(json.RawMessage) bool) error {
	for cell := s.cell(entityID{c.kind, c.key}); ; {
		c.id = rand.Text() // or the calls of each run would get the answers of the first
		var changed chan struct{}
		s.locked(func() { changed = cell.changed })
		if result, err := s.call(ctx, c); err != nil || !yield(result) {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return interrupted(ctx, nil, ExecutedUnknown)
		}
	}
}

// runDue runs a reminder or tell. If it fails, its pause begins at retryFrom.
func (s *Sandbox) runDue(row *due, retryFrom time.Time) error {
	id := entityID{row.Kind, row.Key}
	cell := s.cell(id)
	cell.turn <- struct{}{}
	defer func() { <-cell.turn }()
	var l line
	var current bool
	s.locked(func() {
		current = s.agenda.rows[row.name] == row && !row.at.After(s.now)
		l.MissedTicks, _ = row.tick(s.now)
	})
	if !current {
		return nil
	}
	done, version := s.run(context.Background(), row.tell, l, nil)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	done = s.commit(id, done, version)
	_, err := done.result()
	if done.Error != "" {
		err = nil // an EntityError is not retried
	}
	if err != nil {
		s.agenda.finish(row, retryFrom, true)
	} else {
		s.agenda.finish(row, s.now, false)
	}
	return err
}

// run completes a line and runs it. It returns the answer and the version of the code.
func (s *Sandbox) run(ctx context.Context, what tell, l line, emit func(json.RawMessage) error) (answer, int) {
	cell, version := s.cell(entityID{what.Kind, what.Key}), 0
	var d *dispatcher
	s.locked(func() { d, l.State, l.Version, l.NowMs = s.dispatcher, cell.state, cell.version, s.now.UnixMilli() })
	if kind := d.kinds[what.Kind]; kind != nil {
		version = kind.version
	}
	l.Kind, l.Method, l.Key, l.TimeoutMs = what.Kind, what.Method, what.Key, sandboxTurnTimeout.Milliseconds()
	must(json.Unmarshal(what.Args, &l.Args))
	if emit == nil {
		emit = func(json.RawMessage) error { return nil }
	}
	return d.run(ctx, &l, emit), version
}

// commit saves what a turn has changed, and returns its answer or the failure to save it.
func (s *Sandbox) commit(id entityID, done answer, version int) answer {
	if done.OK == nil {
		return done
	}
	if err := s.agenda.apply(id, done, s.now); err != nil {
		return answer{Failed: err.Error()}
	}
	cell := s.cells[id]
	if cell.state, cell.version = done.State, version; string(done.State) == "null" {
		cell.version = 0
	}
	close(cell.changed)
	cell.changed = make(chan struct{})
	return done
}

// result returns what the caller gets for an answer.
func (a answer) result() (json.RawMessage, error) {
	switch {
	case a.Error != "":
		return nil, decodeEntityError(show(a))
	case a.Refused != "":
		return nil, newError("INVALID_ARGUMENT", ExecutedNo, "%s", a.Refused)
	case a.Busy != "":
		return nil, newError("OVERLOADED", ExecutedNo, "%s", a.Busy)
	case a.Failed != "":
		return nil, newError("HANDLER_FAILED", ExecutedYes, "%s", a.Failed)
	}
	return a.OK, nil
}
