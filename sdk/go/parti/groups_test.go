package parti_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestAGroupIsExpectedOnlyIfAllOfItsErrorsAre(t *testing.T) {
	soldOut, later, bug := parti.NewEntityError("SoldOut"), parti.RetryAfter(time.Hour), errors.New("a bug")
	passOn := func(ctx context.Context, _ parti.Invocation, next func(context.Context) error) error {
		return next(ctx)
	}
	for name, c := range map[string]struct{ returned, counts error }{
		"wrapped":            {fmt.Errorf("selling: %w", soldOut), soldOut},
		"joined with nil":    {errors.Join(nil, soldOut), soldOut},
		"two expected":       {errors.Join(soldOut, parti.NewEntityError("Closed")), soldOut},
		"nested expected":    {errors.Join(fmt.Errorf("a: %w", errors.Join(soldOut)), later), soldOut},
		"a pause first":      {errors.Join(later, soldOut), later},
		"a bug last":         {errors.Join(soldOut, bug), nil},
		"a bug first":        {errors.Join(bug, soldOut), nil},
		"a nested bug":       {fmt.Errorf("a: %w", errors.Join(soldOut, errors.Join(soldOut, bug))), nil},
		"two %w":             {fmt.Errorf("%w: %w", soldOut, bug), nil},
		"a pause with a bug": {errors.Join(later, bug), nil},
	} {
		t.Run(name, func(t *testing.T) {
			shop := parti.NewKind[struct{}]("Shop")
			sell := parti.NewTurn(shop, "sell", func(*parti.Turn[struct{}], none) (none, error) { return none{}, c.returned })
			order := parti.NewTurn(shop, "order", func(t *parti.Turn[struct{}], _ none) (none, error) {
				sell.Tell(t, "b", none{})
				return none{}, nil
			})
			for _, kinds := range [][]parti.AnyKind{{shop}, parti.Intercepted([]parti.AnyKind{shop}, passOn)} {
				sandbox := parti.NewSandbox(kinds...)
				_, err := sell.Call(t.Context(), sandbox, "a", none{})
				equal(t, errors.Is(err, soldOut), c.counts == soldOut)
				equal(t, parti.ReasonOf(err) == "HANDLER_FAILED", c.counts != soldOut)
				of(order.Call(t.Context(), sandbox, "a", none{})).ok(t)
				equal(t, sandbox.Advance(0) == nil, c.counts == later)
			}
		})
	}
}
