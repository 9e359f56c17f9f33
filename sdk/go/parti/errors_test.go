package parti

import (
	"context"
	"errors"
	"fmt"
	"testing"
)

func TestAnErrorMatchesItsOwnOutcomeAndNotThatOfItsCause(t *testing.T) {
	refused := newError("CANCELLED", ExecutedNo, "%w", context.Canceled)
	failed := newError("HANDLER_FAILED", ExecutedYes, "%w", refused)
	for err, want := range map[error]error{
		refused: ErrNotExecuted, failed: ErrHandlerFailed, &Error{}: ErrUnknownOutcome,
		&Error{Executed: ExecutedUnknown}: ErrUnknownOutcome, NewEntityError("SoldOut"): ErrHandlerFailed,
	} {
		for _, outcome := range outcomes {
			if got := errors.Is(fmt.Errorf("wrapped: %w", err), outcome); got != (outcome == want) {
				t.Errorf("%v matches %v: %v", err, outcome, got)
			}
		}
	}
	if !errors.Is(failed, context.Canceled) || ReasonOf(failed.Unwrap()) != "CANCELLED" {
		t.Errorf("%v has lost its cause", failed)
	}
}
