package parti_test

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestCloseFailsUnansweredAndLaterRequests(t *testing.T) {
	hang := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
	client, seen := scripted(t, hang)
	go func() {
		<-seen
		_ = client.Close()
	}()
	for _, outcome := range []error{parti.ErrUnknownOutcome, parti.ErrNotExecuted} {
		if _, err := add.Call(t.Context(), client, "a", 1); !errors.Is(err, parti.ErrClosed) || !errors.Is(err, outcome) {
			t.Fatalf("%v is not both ErrClosed and %q", err, outcome)
		}
	}
	equal(t, client.Close(), nil)
	equal(t, len(seen), 0)
}
