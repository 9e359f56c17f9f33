package parti

// This file separates a call in a sandbox from its caller, who may stop waiting for it.

import (
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// call runs a method as a cluster does. A cancelled context ends only the wait. The deadline also
// ends a shared method and drops a turn that has not begun, but a running turn is saved. Only a
// stream is rolled back when its caller leaves.
func (s *Sandbox) call(ctx context.Context, c call) (json.RawMessage, error) {
	method, err := s.methodOf(c)
	switch {
	case err != nil:
		return nil, err
	case ctx.Err() != nil && method.mode.writes():
		return nil, interrupted(ctx, nil, ExecutedNo)
	case ctx.Err() != nil: // unlike in a cluster, so that a test can read with t.Context() in t.Cleanup
		return s.shared(ctx, c)
	case method.mode == modeStream:
		chunks := []json.RawMessage{}
		_, err := s.turn(ctx, c, func(chunk json.RawMessage) error {
			chunks = append(chunks, chunk)
			return nil
		})
		return show(chunks), err
	case method.mode.writes():
		return detached(ctx, callTimeout, func(ctx context.Context) (json.RawMessage, error) {
			return s.turn(ctx, c, func(json.RawMessage) error { return nil })
		})
	}
	return detached(ctx, sandboxTurnTimeout, func(ctx context.Context) (json.RawMessage, error) {
		result, err := s.shared(ctx, c)
		if err != nil && ctx.Err() != nil {
			err = interrupted(ctx, nil, ExecutedUnknown)
		}
		return result, err
	})
}

// detached runs work under the deadline of ctx, or else under timeout, and waits until ctx ends.
func detached(ctx context.Context, timeout time.Duration, work func(context.Context) (json.RawMessage, error)) (json.RawMessage, error) {
	left := timeLeft(ctx, timeout)
	own, release := context.WithTimeout(context.WithoutCancel(ctx), left)
	var result json.RawMessage
	var err error = newError("HANDLER_FAILED", ExecutedYes, "the method called runtime.Goexit")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer release()
		result, err = work(own)
	}()
	ctx, stop := context.WithTimeout(ctx, left+grace)
	defer stop()
	select {
	case <-ended:
		return result, err
	case <-ctx.Done():
		return nil, interrupted(ctx, nil, ExecutedUnknown)
	}
}

func (s *Sandbox) shared(ctx context.Context, c call) (_ json.RawMessage, err error) {
	s.locked(func() {
		// The answer is not remembered, but the method's own calls would get their first answers.
		r := s.receipt(c)
		if err = checkArguments(r.args, c); err == nil && r.done == nil {
			r.args, r.done = c.args, &answer{}
		}
	})
	if err != nil {
		return nil, err
	}
	l := line{ID: fmt.Sprintf("%x", show([]string{c.kind, c.method, c.key, c.id})), Depth: c.depth, Headers: c.headers}
	return s.run(ctx, tell{c.kind, c.method, c.key, c.args}, l, nil).result()
}
