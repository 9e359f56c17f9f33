package parti

// This file has the streams and subscriptions of a sandbox, and the ids of their events.

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
)

// streamRun is one run of a streaming turn. While it has readers, the turn waits at each chunk
// until one of them asks for the next. So what a test does in the body of its loop happens before
// the turn continues.
type streamRun struct {
	args    json.RawMessage
	changed *sync.Cond // its lock guards the fields below
	chunks  []json.RawMessage
	readers int
	wanted  int
	ended   bool
	err     error
}

func (r *streamRun) change(work func()) {
	r.changed.L.Lock()
	defer r.changed.L.Unlock()
	work()
	r.changed.Broadcast()
}

// await waits until done, which runs under the lock, returns true or until ctx ends.
func (r *streamRun) await(ctx context.Context, done func() bool) {
	defer context.AfterFunc(ctx, func() { r.change(func() {}) })()
	r.changed.L.Lock()
	defer r.changed.L.Unlock()
	for !done() && ctx.Err() == nil {
		r.changed.Wait()
	}
}

// read passes all chunks to yield. It returns the turn's error, or nil if yield returns false.
func (r *streamRun) read(ctx context.Context, yield func(json.RawMessage) bool) (err error) {
	for index := 0; ; index++ {
		var chunk json.RawMessage
		var ended bool
		r.change(func() { r.wanted = max(r.wanted, index+1) })
		r.await(ctx, func() bool {
			if ended, err = r.ended, r.err; index < len(r.chunks) {
				chunk = r.chunks[index]
			}
			return chunk != nil || ended
		})
		switch {
		case chunk == nil && ended:
			return err
		case chunk == nil || ctx.Err() != nil:
			return interrupted(ctx, nil, ExecutedUnknown)
		case !yield(chunk):
			return nil
		}
	}
}

// start runs the turn of a call in the background, with one reader.
func (s *Sandbox) start(ctx context.Context, c call, onEnd func()) *streamRun {
	r := &streamRun{args: c.args, changed: sync.NewCond(new(sync.Mutex)), readers: 1}
	go func() {
		var err error
		defer r.change(func() { r.ended, r.err = true, err })
		defer onEnd()
		_, err = s.turn(ctx, c, func(chunk json.RawMessage) error {
			r.change(func() { r.chunks = append(r.chunks, chunk) })
			r.await(ctx, func() bool { return r.wanted > len(r.chunks) || r.readers == 0 || r.ended })
			return ctx.Err()
		})
	}()
	return r
}

// readTurn passes the chunks of a call's turn to yield. All callers of a resumable turn share one
// run, which outlives them.
func (s *Sandbox) readTurn(ctx context.Context, c call, resumable bool, yield func(json.RawMessage) bool) error {
	if !resumable {
		turn, leave := context.WithCancel(ctx)
		r := s.start(turn, c, func() {})
		defer r.await(context.Background(), func() bool { return r.ended })
		defer leave()
		return r.read(context.Background(), yield) // ctx ends the turn, which has the error
	}
	if ctx.Err() != nil {
		return interrupted(ctx, nil, ExecutedNo)
	}
	var r *streamRun
	var joins bool
	id := receiptID{c.kind, c.method, c.key, c.id}
	s.locked(func() {
		if r = s.runs[id]; r != nil {
			r.change(func() { r.readers++ })
			joins = true
			return
		}
		turn, release := context.WithTimeout(context.WithoutCancel(ctx), sandboxTurnTimeout)
		r = s.start(turn, c, func() { release(); s.locked(func() { delete(s.runs, id) }) })
		s.runs[id] = r
	})
	defer r.change(func() { r.readers-- })
	if joins {
		if err := s.replay(ctx, c); err != nil {
			return err
		}
	}
	if err := checkArguments(r.args, c); err != nil {
		return err
	}
	return r.read(ctx, yield)
}

// stream skips the events up to the id c.after. An id is the count of the chunks and their hash, so
// if this run differs from the one that was read, it yields them all.
func (s *Sandbox) stream(ctx context.Context, c call, yield func(rawEvent) bool) error {
	method, err := s.methodOf(c)
	if err != nil {
		return err
	}
	if !method.mode.writes() {
		return s.watch(ctx, c, method, yield)
	}
	digits, _, _ := strings.Cut(c.after, "-")
	seen, _ := strconv.Atoi(digits)
	var held []rawEvent
	flush := func() (more bool) {
		for more = true; more && len(held) > 0; held = held[1:] {
			more = yield(held[0])
		}
		held = nil
		return more
	}
	count, hash := 0, ""
	err = s.readTurn(ctx, c, method.resumable, func(chunk json.RawMessage) bool {
		count, hash = count+1, digestOf(hash, chunk)
		id := fmt.Sprintf("%d-%s", count, hash)
		if held = append(held, rawEvent{id, chunk, count == 1}); id == c.after {
			held = nil
		}
		return count < seen || flush()
	})
	if err == nil {
		flush()
	}
	return err
}

func (s *Sandbox) watch(ctx context.Context, c call, method method, yield func(rawEvent) bool) error {
	run, rerun := s.call, s.call
	if method.fanOut && c.depth == 0 {
		c.headers, rerun = maps.Clone(c.headers), s.callTogether
		maps.DeleteFunc(c.headers, func(name, _ string) bool { return isTrace(name) })
	}
	for cell := s.cell(entityID{c.kind, c.key}); ; c.after, run = "", rerun {
		c.id = rand.Text() // or the calls of each run would get the answers of the first
		var changed chan struct{}
		var commits int
		s.locked(func() { changed, commits = cell.changed, cell.commits })
		result, err := run(ctx, c)
		if id := "0-" + digestOf(commits, result); err != nil || id != c.after && !yield(rawEvent{ID: id, Value: result}) {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return interrupted(ctx, nil, ExecutedUnknown)
		}
	}
}

// sharedRun is one run of a method from NewFanOut. It belongs to none of its readers.
type sharedRun struct {
	ended chan struct{}
	answer
}

// callTogether returns the result of the run that equal subscriptions share after a commit.
func (s *Sandbox) callTogether(ctx context.Context, c call) (json.RawMessage, error) {
	if ctx.Err() != nil {
		return nil, interrupted(ctx, nil, ExecutedNo)
	}
	cell, name := s.cell(entityID{c.kind, c.key}), fmt.Sprintf("%q %q %q", c.method, c.args, c.headers)
	var r *sharedRun
	s.locked(func() {
		if r = cell.fanOut[name]; r != nil {
			return
		}
		r = &sharedRun{make(chan struct{}), answer{Failed: "the method called runtime.Goexit"}}
		cell.fanOut = with(cell.fanOut, name, r)
		go func() {
			defer close(r.ended)
			r.answer = s.run(context.Background(), tell{c.kind, c.method, c.key, c.args}, line{Headers: c.headers}, nil).answer
			if r.OK == nil && r.Error == "" {
				s.locked(func() { delete(cell.fanOut, name) })
			}
		}()
	})
	select {
	case <-r.ended:
		return r.result()
	case <-ctx.Done():
		return nil, interrupted(ctx, nil, ExecutedUnknown)
	}
}

// digestOf returns a hash of the JSON of values, as 32 hexadecimal digits.
func digestOf(values ...any) string { return fmt.Sprintf("%.16x", sha256.Sum256(show(values))) }
