// Package parti is the Go SDK of parti: entities, messages, a key-value store and locks.
//
// An entity is an object per key. Define a kind with [NewKind] and its methods with [NewTurn] and
// [NewShared], run them with [Serve], and test them in a [Sandbox]. A [Client] talks to the
// sidecar in the same pod. The deadline of a request is the deadline of its context.
package parti

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Executed tells whether a failed request ran.
type Executed string

// Only after ExecutedNo is it safe to send a plain message again.
const (
	ExecutedNo      Executed = "NO"
	ExecutedYes     Executed = "YES"
	ExecutedUnknown Executed = "UNKNOWN"
)

// Every [Error] matches exactly one of these outcomes with [errors.Is], according to its Executed.
var (
	// ErrNotExecuted means that the request certainly did not run, so repeating it is safe.
	ErrNotExecuted = errors.New("parti: not executed")
	// ErrUnknownOutcome means that the request may have run.
	ErrUnknownOutcome = errors.New("parti: unknown outcome")
	// ErrHandlerFailed means that the request ran, but failed or gave no usable result. An
	// [EntityError] matches it too.
	ErrHandlerFailed = errors.New("parti: the handler failed")
)

var outcomes = []error{ErrNotExecuted, ErrUnknownOutcome, ErrHandlerFailed}

// Error is the failure of a request.
type Error struct {
	// Reason is the machine-readable cause, such as HANDLER_FAILED or DEADLINE_EXCEEDED.
	Reason   string   `json:"reason"`
	Executed Executed `json:"executed"`
	Message  string   `json:"message"`
	// CallID is the id under which an entity call can be repeated without a second effect.
	CallID string `json:"-"`
	cause  error
	diedMs string // when a worker last died with this stream
}

func (e *Error) Error() string {
	return fmt.Sprintf("parti: %s (executed: %s): %s", e.Reason, e.Executed, e.Message)
}

// Unwrap returns the error of the context or the connection, if that was the cause.
func (e *Error) Unwrap() error {
	if slices.ContainsFunc(outcomes, func(outcome error) bool { return errors.Is(e.cause, outcome) }) {
		return withoutOutcome{e.cause}
	}
	return e.cause
}

// Is reports whether target is the outcome of the request. A timeout also matches
// [context.DeadlineExceeded], although the sidecar usually notices it before the context does.
func (e *Error) Is(target error) bool {
	if target == context.DeadlineExceeded {
		return e.Reason == "DEADLINE_EXCEEDED"
	}
	switch e.Executed {
	case ExecutedNo:
		return target == ErrNotExecuted
	case ExecutedYes:
		return target == ErrHandlerFailed
	}
	return target == ErrUnknownOutcome
}

// withoutOutcome is a cause that is the failure of another request. It hides that request's
// outcome, so that a request which ran never matches ErrNotExecuted.
type withoutOutcome struct{ error }

func (w withoutOutcome) As(target any) bool { return errors.As(w.error, target) }

func (w withoutOutcome) Is(target error) bool {
	return !slices.Contains(outcomes, target) && errors.Is(w.error, target)
}

// ReasonOf returns the Reason of an [Error] in err's chain, or "".
func ReasonOf(err error) string {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Reason
	}
	return ""
}

// EntityError is an expected error of an entity's method: nothing is saved, and the caller gets
// the same error. It may be wrapped, but a method that joins it with an unexpected error fails.
type EntityError struct {
	// Code is the name by which callers tell errors apart; in Python, the class name.
	Code string `json:"error"`
	// Args is plain data that travels with the error. A number arrives as a float64, but an integer
	// beyond 2^53 - 1 as an int64, a uint64 or a json.Number.
	Args []any `json:"args,omitempty"`
}

// NewEntityError returns an [EntityError].
func NewEntityError(code string, args ...any) *EntityError { return &EntityError{code, args} }

func (e *EntityError) Error() string { return fmt.Sprintf("%s %v", e.Code, e.Args) }

// Is reports whether target is an EntityError with the same Code, or [ErrHandlerFailed].
func (e *EntityError) Is(target error) bool {
	other, ok := target.(*EntityError)
	return ok && other.Code == e.Code || target == ErrHandlerFailed
}

// RetryAfter is the error by which a reminder or tell undoes its turn and chooses when to run again:
// return parti.RetryAfter(time.Minute). It is neither logged nor counted as a failure, but the turn's
// Attempt grows, and the sender's later tells to this entity wait. The pause is at least a
// millisecond and at most a year. In a call, it is an error like any other.
//
// To show the cause in `parti entities reminders`, wrap it: errors.Join(err, parti.RetryAfter(pause)).
type RetryAfter time.Duration

const retryAfterMax = 365 * 24 * time.Hour

func (r RetryAfter) Error() string { return "retry after " + time.Duration(r).String() }

// pauseText returns what the host shows as the cause of a pause. The bare name stands for none.
func pauseText(err error) string {
	if _, isBare := err.(RetryAfter); isBare { // a wrapped one has a cause
		return "RetryAfter"
	}
	return fmt.Sprintf("%.1000s", err.Error())
}

// expected returns the [*EntityError] or [RetryAfter] that an error is or wraps, or nil. A group, as
// errors.Join returns, counts as its first member if all are expected, so that it cannot hide a bug.
func expected(err error) (first error) {
	switch wrapper := err.(type) {
	case interface{ Unwrap() []error }:
		for _, member := range wrapper.Unwrap() {
			found := expected(member)
			if found == nil {
				return nil
			}
			first = cmp.Or(first, found)
		}
		return first
	case interface{ As(any) bool }: // it decides itself what it stands for
	case interface{ Unwrap() error }:
		return expected(wrapper.Unwrap())
	}
	if raised, ok := errors.AsType[*EntityError](err); ok && raised.Code != "" {
		return raised
	}
	if chosen, ok := errors.AsType[RetryAfter](err); ok {
		return chosen
	}
	return nil
}

// pauseMs returns the pause that a reminder or tell has chosen with its error, or 0.
func (l *line) pauseMs(err error) int64 {
	if err == nil || !l.Due {
		return 0
	}
	chosen, ok := expected(err).(RetryAfter)
	if !ok {
		return 0
	}
	return (min(max(time.Duration(chosen), 1), retryAfterMax) + time.Millisecond - 1).Milliseconds()
}

// ErrLockLost means that a lock's session has expired or may have, so another holder may begin.
var ErrLockLost = errors.New("parti: the lock is lost")

// ErrLocked is returned by [Client.TryLock] if the lock has a holder.
var ErrLocked = errors.New("parti: the lock is taken")

// ErrClosed is the cause of a request's failure after [Client.Close].
var ErrClosed = errors.New("parti: the client is closed")

func newError(reason string, executed Executed, format string, args ...any) *Error {
	cause := fmt.Errorf(format, args...)
	return &Error{Reason: reason, Executed: executed, Message: cause.Error(), cause: cause}
}

func invalid(err error) *Error { return newError("INVALID_ARGUMENT", ExecutedNo, "%w", err) }

func hasReason(err error, reasons ...string) bool { return slices.Contains(reasons, ReasonOf(err)) }

// isTransient reports whether a request that failed with err may succeed later.
func isTransient(err error) bool {
	return hasReason(err, "CONNECTION_LOST", "DEADLINE_EXCEEDED", "DRAINING", "NO_LEADER",
		"NOT_READY", "OVERLOADED", "PARKING_FULL", "PROPOSAL_DROPPED")
}

// isIndirect reports whether a method failed because one of its calls through parti did. Such a
// failure does not hold a release: its cause may be overload, or an older pod.
func isIndirect(err error) bool {
	defer func() { _ = recover() }() // the methods of a nil pointer may panic: that is a real failure
	return ReasonOf(err) != ""
}
