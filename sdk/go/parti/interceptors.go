package parti

// This file runs the application's interceptors, which enclose each run of a method.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// The host counts a turn's time from before the request, and hangs up when it is over. So a hang-up
// in the last tenth of that time, up to this span, is a timeout.
const timeoutSlackMax = time.Second

var errTimedOut = fmt.Errorf("the turn has timed out: %w", context.DeadlineExceeded)

// Invocation is one run of an entity's method, as an [Interceptor] sees it.
type Invocation struct {
	Kind   string
	Key    string
	Method string // its name, without the kind
	// Headers are the caller's. A tell has only those of its trace, and a reminder has none.
	Headers map[string]string
	// Due reports whether it is a reminder or tell, for which no caller waits.
	Due bool
}

// Interceptor encloses each run of a method, for example to report its error or to open a span. It
// calls next with ctx or a context derived from it, which becomes the method's context.
//
// next runs the method at most once, and returns its error or panic. For a turn that has timed out,
// that error matches [context.DeadlineExceeded]. The first error is the outcome, even if an
// interceptor does not return it. An interceptor's own error counts like one of the method, also
// after next, because a turn is saved only when all interceptors have returned.
//
// Interceptors also enclose the saved response of a retried call. next then runs nothing.
type Interceptor func(ctx context.Context, call Invocation, next func(context.Context) error) error

// Intercepted returns copies of kinds whose methods run inside the interceptors, of which the first
// is the outermost. Pass them to [Serve], [Handler] or [NewSandbox], after defining all methods.
func Intercepted(kinds []AnyKind, interceptors ...Interceptor) []AnyKind {
	if slices.ContainsFunc(interceptors, func(one Interceptor) bool { return one == nil }) {
		panic("parti: an interceptor is nil")
	}
	copies := make([]AnyKind, len(kinds))
	for n, kind := range kinds {
		c := *kind.untyped()
		c.interceptors = slices.Concat(interceptors, c.interceptors)
		copies[n] = &c
	}
	return copies
}

// intercept runs a method inside interceptors.
func (in *invocation) intercept(interceptors []Interceptor, run runner) (done answer, err error) {
	l := in.line
	call := Invocation{Kind: l.Kind, Key: l.Key, Method: l.Method, Headers: maps.Clone(l.Headers), Due: l.Due}
	hasBegun := false
	err = in.inside(in.ctx, interceptors, call, func() (err error) {
		hasBegun = true
		if err = in.whole.Err(); err == nil {
			done, err = run(in)
		}
		if done.Failed != "" && done.Instead == nil {
			return errors.New(done.Failed)
		}
		if err != nil && !isExpected(err) && in.mode.writes() && in.hasTimedOut() {
			return fmt.Errorf("%w (it returned: %s)", errTimedOut, err.Error())
		}
		return err
	})
	if done.Failed != "" && done.Instead == nil {
		return done, nil
	}
	done.Rejected = !hasBegun
	return done, err
}

// inside runs the first interceptor around the others. It reports a failure before the enclosing
// interceptor sees it, so that the log gets the context that the interceptors have derived.
func (in *invocation) inside(ctx context.Context, interceptors []Interceptor, call Invocation, method func() error) (err error) {
	if ctx == nil || ctx.Value(invocationKey{}) != in {
		err = errors.New("an interceptor has called next with a context that is not derived from its own")
	} else if in.ctx = ctx; len(interceptors) == 0 {
		err = recovered(method)
	} else {
		var once sync.Once
		var inner error
		next := func(ctx context.Context) error {
			once.Do(func() { inner = in.inside(ctx, interceptors[1:], call, method) })
			return inner
		}
		own := recovered(func() error { return interceptors[0](ctx, call, next) })
		// This waits for a next that still runs, and keeps a later one from running the method.
		once.Do(func() { inner = cmp.Or(own, errors.New("an interceptor has returned without calling next")) })
		err = cmp.Or(inner, own)
	}
	if err != nil && !isExpected(err) && in.line.pauseMs(err) == 0 {
		in.report(err)
	}
	return err
}

func (in *invocation) hasTimedOut() bool {
	deadline, _ := in.whole.Deadline()
	slack := min(timeoutSlackMax, time.Duration(in.line.TimeoutMs)*time.Millisecond/10)
	return in.whole.Err() != nil && time.Until(deadline) <= slack
}

// recovered returns the error or the panic of run.
func recovered(run func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value, debug.Stack()}
		}
	}()
	return run()
}

func isExpected(err error) bool {
	_, ok := expected(err).(*EntityError)
	return ok
}
