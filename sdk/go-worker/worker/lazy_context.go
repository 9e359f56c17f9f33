package worker

import (
	"context"
	"sync"
	"time"
)

// lazyContext is the context of a handler. Its timer and its link to the epoch's context are made
// only when it is first used.
type lazyContext struct {
	parent   context.Context
	caller   *caller
	deadline time.Time // zero: none

	mu        sync.Mutex
	made      context.Context
	cause     error // of the first cancel
	end       context.CancelCauseFunc
	stopTimer context.CancelFunc
}

func (c *lazyContext) Deadline() (time.Time, bool) { return c.real().Deadline() }
func (c *lazyContext) Done() <-chan struct{}       { return c.real().Done() }
func (c *lazyContext) Err() error                  { return c.real().Err() }
func (c *lazyContext) Value(key any) any           { return c.real().Value(key) }

func (c *lazyContext) real() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.made == nil {
		if c.made, c.end = context.WithCancelCause(withCaller(c.parent, c.caller)); c.cause != nil {
			c.end(c.cause)
		}
		if !c.deadline.IsZero() {
			c.made, c.stopTimer = context.WithDeadline(c.made, c.deadline)
		}
	}
	return c.made
}

// cancel ends the context, also if it is made only later.
func (c *lazyContext) cancel(cause error) {
	c.mu.Lock()
	if c.cause == nil {
		c.cause = cause
	}
	end, stopTimer := c.end, c.stopTimer
	c.mu.Unlock()
	if end != nil {
		end(cause)
	}
	if stopTimer != nil {
		stopTimer()
	}
}
