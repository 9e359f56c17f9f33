package parti_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type notice struct {
	To, Name string
	Failures int
	How      string
}

var (
	raised = map[string]error{
		"error":    errors.New("broken"),
		"expected": parti.NewEntityError("broken"),
		"pause":    fmt.Errorf("wrapped: %w", parti.RetryAfter(5*time.Second)),
		"past":     parti.RetryAfter(-time.Hour),
	}
	inbox = parti.NewKind[box[[]string]]("Inbox")
	take  = parti.NewTurn(inbox, "take", func(t *parti.Turn[box[[]string]], l notice) (none, error) {
		t.State.Value = append(t.State.Value, fmt.Sprint(l.Name, " ", t.Attempt, " ", t.Now.UnixMilli()))
		if t.Attempt <= l.Failures {
			return none{}, raised[l.How]
		}
		return none{}, nil
	})
	mail = parti.NewTurn(inbox, "mail", func(t *parti.Turn[box[[]string]], l notice) (none, error) {
		take.Tell(t, l.To, l)
		return none{}, nil
	})
	postLater = parti.NewTurn(inbox, "postLater", func(t *parti.Turn[box[[]string]], l notice) (none, error) {
		take.Remind(t, l, parti.Schedule{At: t.Now.Add(time.Microsecond)})
		return none{}, nil
	})
	taken = parti.NewShared(inbox, "taken", func(s *parti.Shared[box[[]string]], _ none) ([]string, error) {
		return s.State.Value, nil
	})
)

func TestAFailingTellHoldsBackOnlyItsSendersTellsToItsReceiver(t *testing.T) {
	for how, at := range map[string]string{"error": "3000", "expected": "3000", "pause": "10000", "past": "2"} {
		ctx, sandbox := t.Context(), parti.NewSandbox(inbox)
		sandbox.SetNow(time.UnixMilli(0))
		of(mail.Call(ctx, sandbox, "a", notice{"x", "first", 2, how})).ok(t)
		of(mail.Call(ctx, sandbox, "a", notice{To: "x", Name: "second"})).ok(t)
		of(mail.Call(ctx, sandbox, "a", notice{To: "y", Name: "elsewhere"})).ok(t)
		of(mail.Call(ctx, sandbox, "b", notice{To: "x", Name: "other"})).ok(t)
		equal(t, sandbox.Advance(0) != nil, at == "3000")
		of(mail.Call(ctx, sandbox, "a", notice{To: "x", Name: "third"})).ok(t)
		equal(t, sandbox.Advance(time.Hour), nil)
		of(taken.Call(ctx, sandbox, "x", none{})).is(t, []string{"other 1 0", "first 3 " + at, "second 1 " + at, "third 1 " + at})
		of(taken.Call(ctx, sandbox, "y", none{})).is(t, []string{"elsewhere 1 0"})
	}
}

func TestAReminderNeverRunsEarlyAndItsRetryAfterPassesThroughInterceptors(t *testing.T) {
	pauses := 0
	count := func(ctx context.Context, _ parti.Invocation, next func(context.Context) error) error {
		if errors.As(next(ctx), new(parti.RetryAfter)) {
			pauses++
		}
		return nil
	}
	ctx, sandbox := t.Context(), parti.NewSandbox(parti.Intercepted([]parti.AnyKind{inbox}, count)...)
	sandbox.SetNow(time.UnixMilli(0))
	of(postLater.Call(ctx, sandbox, "x", notice{"", "later", 1, "pause"})).ok(t)
	equal(t, sandbox.Advance(time.Hour), nil)
	of(taken.Call(ctx, sandbox, "x", none{})).is(t, []string{"later 2 5001"})
	equal(t, pauses, 1)
}

func TestRetryAfterFailsACallWhoseGeneratedIDSaysThatItIsRandom(t *testing.T) {
	_, err := take.Call(t.Context(), parti.NewSandbox(inbox), "x", notice{"", "call", 1, "pause"})
	var failure *parti.Error
	equal(t, errors.As(err, &failure), true)
	contains(t, failure.Reason+failure.CallID, "HANDLER_FAILED~random-")
}

func TestAChosenIDHoldsForADayOrForMinutesOnceItsEntityIsErased(t *testing.T) {
	ctx, sandbox := t.Context(), parti.NewSandbox(gauge)
	once := func(key string, n int) outcome[int] { return of(add.Call(ctx, sandbox, key, n, parti.WithID("id"))) }
	once("kept", 1).is(t, 1)
	once("erased", 1).is(t, 1)
	of(forget.Call(ctx, sandbox, "erased", none{})).ok(t)
	once("erased", 1).is(t, 1)
	equal(t, sandbox.Advance(24*time.Hour), nil)
	once("kept", 1).is(t, 1)
	once("kept", 2).fails(t, "CONFLICT")
	once("erased", 1).is(t, 8)
	equal(t, sandbox.Advance(time.Hour), nil)
	once("kept", 1).is(t, 2)
}
