package parti

// This file tells apart the turns that one run of a shared method calls at one method of one entity.
// Their ids differ only in a count, so a repeat in another order would give one call the answer of
// another. They are therefore sent one after the other, and the receiver reports an id that it knows
// with other arguments. A single call may still vary, as one with a timestamp does.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// sequence is the calls of one method of one entity that a shared method makes without an id.
type sequence struct {
	count   int           // guarded by the invocation's mutex
	sending chan struct{} // full until the current call is answered
	differs atomic.Bool   // a call has got the answer of one with other arguments
}

// place is the position of a turn in its sequence. Its methods do nothing for nil.
type place struct {
	*sequence
	first   bool
	other   atomic.Bool // its own answer belongs to a call with other arguments
	release sync.Once
}

// derive gives a call of a shared method its id. A turn first waits until the earlier ones of its
// sequence are answered, and gets a place that it must leave.
func (in *invocation) derive(ctx context.Context, c *call) error {
	to := [3]string{c.kind, c.method, c.key}
	in.mutex.Lock()
	if in.sequences[to] == nil {
		in.sequences = with(in.sequences, to, &sequence{sending: make(chan struct{}, 1)})
	}
	s := in.sequences[to]
	in.mutex.Unlock()
	if !c.shared && !c.watch {
		select {
		case s.sending <- struct{}{}:
		case <-ctx.Done():
			return interrupted(ctx, nil, ExecutedNo)
		}
		if s.differs.Load() {
			<-s.sending
			return c.unclear()
		}
		c.place = &place{sequence: s}
	}
	in.mutex.Lock()
	defer in.mutex.Unlock()
	s.count++
	if c.id = fmt.Sprintf("%s-%d", in.line.ID, s.count); c.place != nil {
		c.place.first = s.count == 1
	}
	return nil
}

// noteOtherArguments records that the call's answer belongs to an earlier call with its id.
func (p *place) noteOtherArguments() {
	if p != nil {
		p.other.Store(true)
		p.differs.Store(true)
	}
}

// leave lets the next call of the sequence begin. It fails if the answer may belong to another call.
func (c call) leave() error {
	if c.place == nil {
		return nil
	}
	c.place.release.Do(func() { <-c.place.sending })
	if c.place.other.Load() && !c.place.first {
		return c.unclear()
	}
	return nil
}

func (c call) unclear() error {
	const format = "a shared method is repeated, and calls %s.%s of %q in another order or with " +
		"other arguments than before: give each of these calls its own id with WithID"
	return newError("CONFLICT", ExecutedNo, format, c.kind, c.method, c.key)
}
