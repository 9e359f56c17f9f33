package parti_test

// Most of these tests run in a sandbox and against a cluster, as those of entities_test.go do.

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestEntitiesGoOnWhenTheirCallerLeaves(t *testing.T) {
	const patience, takes = time.Second, 3 * time.Second
	type caller = func(context.Context, parti.Caller, string) error
	turn := func(ctx context.Context, via parti.Caller, key string) error {
		return of(linger.Call(ctx, via, key, takes)).err
	}
	shared := func(ctx context.Context, via parti.Caller, key string) error {
		return of(ponder.Call(ctx, via, key, takes)).err
	}
	stream := func(ctx context.Context, via parti.Caller, key string) error {
		return collect(spell.Call(ctx, via, key, "a."), 9).err
	}
	var rows sync.WaitGroup
	for name, row := range map[string]struct {
		call           caller
		after          time.Duration
		cause, outcome error
		count          int
	}{
		"a cancelled turn":             {turn, patience, context.Canceled, parti.ErrUnknownOutcome, 1},
		"a late turn":                  {turn, patience, context.DeadlineExceeded, parti.ErrUnknownOutcome, 1},
		"a turn with an ended context": {turn, 0, context.Canceled, parti.ErrNotExecuted, 0},
		"a cancelled shared method":    {shared, patience, context.Canceled, parti.ErrUnknownOutcome, 0},
		"a late shared method":         {shared, patience, context.DeadlineExceeded, parti.ErrUnknownOutcome, 0},
		"a turn with no time":          {turn, 0, context.DeadlineExceeded, parti.ErrNotExecuted, 0},
		"a cancelled stream":           {stream, patience, context.Canceled, parti.ErrUnknownOutcome, 0},
		"a late stream":                {stream, patience, context.DeadlineExceeded, parti.ErrUnknownOutcome, 0},
	} {
		rows.Go(func() { // t.Parallel would run only one row for each core
			t.Run(name, func(t *testing.T) {
				background, via, key := fresh(t)
				of(add.Call(background, via, key, 0)).is(t, 0)
				ctx, cancel := context.WithCancel(background)
				defer cancel()
				if row.cause == context.DeadlineExceeded {
					ctx, cancel = context.WithTimeout(ctx, row.after)
					defer cancel()
				} else if time.AfterFunc(row.after, cancel); row.after == 0 {
					<-ctx.Done()
				}
				if err := row.call(ctx, via, key); !errors.Is(err, row.cause) || !errors.Is(err, row.outcome) {
					t.Fatalf("%v is not both %q and %q", err, row.cause, row.outcome)
				}
				for tries := 1000; tries > 0 && of(add.Call(background, via, key, 0)).ok(t) < row.count; tries-- {
					time.Sleep(30 * time.Millisecond)
				}
				of(add.Call(background, via, key, 0)).is(t, row.count)
			})
		})
	}
	rows.Wait()
}

func TestASandboxSavesATurnWhoseCallerLeaves(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	left := make(chan struct{})
	kind := parti.NewKind[struct{ Count int }]("Waiter")
	count := parti.NewTurn(kind, "count", func(turn *parti.Turn[struct{ Count int }], waits bool) (int, error) {
		if turn.State.Count++; waits {
			leave()
			<-left
		}
		return turn.State.Count, turn.Context().Err()
	})
	sandbox := parti.NewSandbox(kind)
	equal(t, errors.Is(of(count.Call(ctx, sandbox, "a", true)).err, context.Canceled), true)
	close(left)
	of(count.Call(t.Context(), sandbox, "a", false)).is(t, 2)
}

func TestEntitiesDoNotReportTheirOwnFailureAsATimeout(t *testing.T) {
	ctx, via, key := fresh(t)
	_, err := fail.Call(ctx, via, key, "error")
	equal(t, []bool{errors.Is(err, parti.ErrHandlerFailed), errors.Is(err, context.DeadlineExceeded)}, []bool{true, false})
}
