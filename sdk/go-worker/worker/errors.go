package worker

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/parti-dev/parti/sdk/go/parti"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Every error of a [Client] is one of these three outcomes. Test for them with [errors.Is].
// The errors of the package parti match the same values.
var (
	// ErrNotExecuted means that the request certainly did not run, so repeating it is safe.
	ErrNotExecuted = parti.ErrNotExecuted
	// ErrUnknownOutcome means that the request may have run.
	ErrUnknownOutcome = parti.ErrUnknownOutcome
	// ErrHandlerFailed means that the message ran, and its handler returned an error or panicked.
	ErrHandlerFailed = parti.ErrHandlerFailed
)

// ErrReplaced is returned by [Worker.Serve] when another worker has attached to the same sidecar.
// Let the process exit: if it served again, the two workers would keep replacing each other.
var ErrReplaced = errors.New("parti: another worker has attached to this sidecar, which serves one")

// ErrStuck is returned by [Worker.Serve], after it has handed over the other partitions, when
// application code still runs a minute after its epoch was cut off. Let the process exit: nothing
// else stops that code, and its partition cannot open here again.
var ErrStuck = errors.New("parti: application code does not return")

// Error has the Reason and the Message of a failed request. Get it with [errors.As].
type Error = parti.Error

// failure is an [Error] that also matches its outcome and its cause.
type failure struct {
	detail     Error
	cause      error
	retryAfter time.Duration // the sidecar's hint, or 0
	final      bool          // the cause is in the client itself, which does not try again
}

func newFailure(reason pb.Reason, executed parti.Executed, cause error) *failure {
	name := strings.TrimPrefix(reason.String(), "REASON_")
	return &failure{detail: Error{Reason: name, Executed: executed, Message: cause.Error()}, cause: cause}
}

func notExecuted(reason pb.Reason, format string, args ...any) *failure {
	return newFailure(reason, parti.ExecutedNo, fmt.Errorf(format, args...))
}

func unknownOutcome(reason pb.Reason, format string, args ...any) *failure {
	return newFailure(reason, parti.ExecutedUnknown, fmt.Errorf(format, args...))
}

func invalid(err error) *failure {
	return newFailure(pb.Reason_REASON_INVALID_ARGUMENT, parti.ExecutedNo, err)
}

func malformed(what string) *failure {
	return unknownOutcome(pb.Reason_REASON_MALFORMED_FRAME, "the sidecar sent %s", what)
}

func (f *failure) Error() string { return f.detail.Error() }

func (f *failure) Unwrap() []error { return []error{&f.detail, f.cause} }

func (f *failure) reason() pb.Reason { return pb.Reason(pb.Reason_value["REASON_"+f.detail.Reason]) }

func (f *failure) refused() bool { return f.detail.Executed == parti.ExecutedNo }

// transient reports whether the request was refused for a reason that may pass.
func (f *failure) transient() bool {
	return f.refused() && f.reason() >= pb.Reason_REASON_NOT_OWNER && f.reason() <= pb.Reason_REASON_PROPOSAL_DROPPED
}

// full reports whether the request was refused because a limit is reached.
func (f *failure) full() bool {
	return f.refused() && (f.reason() == pb.Reason_REASON_OVERLOADED || f.reason() == pb.Reason_REASON_PARKING_FULL)
}

// permanent reports whether the request was refused for a reason that no retry can change.
func (f *failure) permanent() bool {
	return f.refused() && !f.transient() && f.reason() != pb.Reason_REASON_DEADLINE_EXCEEDED
}

// lost reports whether the request may have run and its answer was lost on the way.
func (f *failure) lost() bool {
	reasons := []pb.Reason{pb.Reason_REASON_CONNECTION_LOST, pb.Reason_REASON_OWNER_LOST, pb.Reason_REASON_WORKER_LOST}
	return f.detail.Executed == parti.ExecutedUnknown && slices.Contains(reasons, f.reason())
}

func isKnown(reason pb.Reason) bool { return reason != 0 && pb.Reason_name[int32(reason)] != "" }

// fromDetail converts a sidecar's error. Only not_executed proves that a request did not run,
// because NO is also the value of executed in an empty detail.
func fromDetail(detail *pb.ErrorDetail) *failure {
	reason, executed := detail.GetReason(), parti.ExecutedUnknown
	if isKnown(detail.GetNewerReason()) {
		reason = detail.GetNewerReason()
	}
	switch {
	case !isKnown(reason):
		reason = pb.Reason_REASON_INTERNAL
	case detail.GetNotExecuted():
		executed = parti.ExecutedNo
	case detail.GetExecuted() == pb.Executed_EXECUTED_YES:
		executed = parti.ExecutedYes
	}
	f := newFailure(reason, executed, errors.New(detail.GetMessage()))
	f.retryAfter = time.Duration(detail.GetRetryAfterMs()) * time.Millisecond
	return f
}

// fromStatus converts the error of a gRPC call. A failure is returned as it is.
func fromStatus(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	state := status.Convert(err)
	for _, each := range state.Details() {
		if detail, ok := each.(*pb.ErrorDetail); ok {
			return fromDetail(detail)
		}
	}
	switch state.Code() {
	case codes.DeadlineExceeded:
		return unknownOutcome(pb.Reason_REASON_DEADLINE_EXCEEDED, "%w", err)
	case codes.Unimplemented:
		return notExecuted(pb.Reason_REASON_PROTOCOL_VERSION, "check that the address is a sidecar's app port: %w", err)
	}
	return unknownOutcome(pb.Reason_REASON_CONNECTION_LOST, "%w", err)
}

// wireText returns text that fits a frame. A string that is not UTF-8 would end the whole stream.
func wireText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), errorTextBytesMax)], "\uFFFD")
}
