package worker

import (
	"context"
	"slices"

	"github.com/parti-dev/parti/sdk/go/parti"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// [context.Cause] returns one of these when the worker has ended the context of an item or of
// background work. Each also matches [context.Canceled].
var (
	// ErrItemRemoved means that the item was removed from its set.
	ErrItemRemoved error = interruption("parti: the item was removed")
	// ErrItemChanged means that the item has new data, with which it starts again.
	ErrItemChanged error = interruption("parti: the item has new data")
	// ErrMoving means that the partition is handed over, for a move, a split or a stop. The next
	// owner waits for the function, for at most the setting handover_ms.
	ErrMoving error = interruption("parti: the partition is moving")
	// ErrLeaseExpired means that another owner may be running. The function starts again if the
	// lease is renewed and the partition is not leaving.
	ErrLeaseExpired error = interruption("parti: the lease has expired")
	// ErrCutOff means that the partition was taken by force or the sidecar was lost, so another owner
	// may be running. It also ends the contexts of handlers and of Open.
	ErrCutOff error = interruption("parti: the partition was cut off")
)

// interruption matches context.Canceled, because libraries such as net/http return a context's
// cause in place of its error.
type interruption string

func (i interruption) Error() string { return string(i) }
func (interruption) Unwrap() error   { return context.Canceled }

// withCause returns a context, and a function that ends it with this cause.
func withCause(parent context.Context, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, func() { cancel(cause) }
}

// stemsFrom reports whether the end of ctx is the only cause of err. errors.Is would also accept a
// real failure that is joined with it.
func stemsFrom(ctx context.Context, err error) bool {
	defer func() { _ = recover() }() // the methods of a nil pointer may panic: that is a real failure
	if ctx.Err() == nil {
		return false
	}
	switch err := err.(type) {
	case *failure:
		return stemsFrom(ctx, err.cause)
	case interface{ Unwrap() error }:
		return stemsFrom(ctx, err.Unwrap())
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(err.Unwrap(), func(part error) bool { return !stemsFrom(ctx, part) })
	}
	return err == ctx.Err() || err == context.Cause(ctx) || status.Code(err) == codes.Canceled
}

// isIndirect reports whether a handler failed because one of its calls through parti did. Such a
// failure does not hold a release: its cause may be overload, or an older pod.
func isIndirect(err error) bool {
	defer func() { _ = recover() }() // the methods of a nil pointer may panic: that is a real failure
	return parti.ReasonOf(err) != ""
}
