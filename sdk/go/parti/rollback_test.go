package parti_test

// What older code may replace after a rollback, and the tells that a turn may send.

import (
	"fmt"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	spot       struct{ X int }
	oldReading struct {
		N  int
		At spot
	}
	newReading struct {
		N  int
		At struct {
			X    int
			Zone string
		}
		Note    string
		Checked *bool
		Scale   int
	}
	sensor[T any] struct {
		Recent []T
		Latest T
	}
)

// sensors returns a sandbox with one entity that the newer release has saved, and that release.
func sensors(t *testing.T, set func(*sensor[newReading])) (*parti.Sandbox, *parti.Kind[sensor[newReading]]) {
	captureLog(t)
	newer := parti.NewKind[sensor[newReading]]("Sensor").WithDefaults(sensor[newReading]{Latest: newReading{Scale: 10}})
	fill := parti.NewTurn(newer, "fill", func(t *parti.Turn[sensor[newReading]], _ none) (none, error) {
		t.State.Recent, t.State.Latest.N = []newReading{{N: 1}, {N: 2}}, 3
		set(&t.State)
		return none{}, nil
	})
	sandbox := parti.NewSandbox(newer)
	of(fill.Call(t.Context(), sandbox, "a", none{})).ok(t)
	return sandbox, newer
}

func TestOldCodeReplacesAStructUnlessANewerFieldOfItIsSet(t *testing.T) {
	type old = sensor[oldReading]
	type state = sensor[newReading]
	window := func(s *old) { s.Recent = append(s.Recent[1:], oldReading{N: 7}) }
	assign := func(s *old) { s.Latest = oldReading{7, spot{7}} }
	lookAlike := func(s *old) { s.Recent[0].N, s.Recent[1].N = 7, 1 }
	for name, c := range map[string]struct {
		set    func(*state)
		change func(*old)
		waits  bool
	}{
		"a window":               {func(*state) {}, window, false},
		"an assignment":          {func(*state) {}, assign, false},
		"edits":                  {func(*state) {}, lookAlike, false},
		"another struct is set":  {func(s *state) { s.Recent[0].Note = "x" }, assign, false},
		"a text":                 {func(s *state) { s.Recent[0].Note = "x" }, window, true},
		"a nested field":         {func(s *state) { s.Latest.At.Zone = "x" }, assign, true},
		"a pointer to false":     {func(s *state) { s.Latest.Checked = new(false) }, assign, true},
		"zero, not the default":  {func(s *state) { s.Latest.Scale = 0 }, assign, true},
		"another place's value":  {func(s *state) { s.Recent[0].Scale = 10 }, window, true},
		"an edit to a lookalike": {func(s *state) { s.Recent[0].Note = "x" }, lookAlike, true},
	} {
		t.Run(name, func(t *testing.T) {
			sandbox, _ := sensors(t, c.set)
			older, runs := parti.NewKind[old]("Sensor"), 0
			change := parti.NewTurn(older, "change", func(t *parti.Turn[old], _ none) (int, error) {
				c.change(&t.State)
				runs++
				return 7, nil
			})
			sandbox.Restart(older)
			for range 3 {
				if got := of(change.Call(t.Context(), sandbox, "a", none{}, parti.WithID("id"))); c.waits {
					got.fails(t, "OVERLOADED")
				} else {
					got.is(t, 7)
				}
			}
			equal(t, runs, 1)
		})
	}
}

func TestAReminderThatWaitsForNewerCodeRunsOnceInEachRelease(t *testing.T) {
	sandbox, newer := sensors(t, func(s *sensor[newReading]) { s.Latest.Note = "x" })
	older, runs := parti.NewKind[sensor[oldReading]]("Sensor"), []string{}
	reset := parti.NewTurn(older, "reset", func(t *parti.Turn[sensor[oldReading]], _ none) (none, error) {
		t.State.Latest, runs = oldReading{}, append(runs, "old")
		return none{}, nil
	})
	parti.NewTurn(newer, "reset", func(*parti.Turn[sensor[newReading]], none) (none, error) {
		runs = append(runs, "new")
		return none{}, nil
	})
	plan := parti.NewTurn(older, "plan", func(t *parti.Turn[sensor[oldReading]], _ none) (none, error) {
		reset.Remind(t, none{}, parti.Schedule{})
		return none{}, nil
	})
	sandbox.Restart(older)
	of(plan.Call(t.Context(), sandbox, "a", none{})).ok(t)
	contains(t, fmt.Sprint(sandbox.Advance(time.Minute)), "is not saved")
	sandbox.Restart(newer)
	equal(t, sandbox.Advance(time.Hour), nil)
	equal(t, runs, []string{"old", "new"})
}

func TestATurnFailsIfItsOwnCodeCouldNotRunItsTellOrReminder(t *testing.T) {
	type payment struct{ Cents int }
	for name, c := range map[string]struct {
		arg   map[string]any
		cause string
	}{
		"declared":     {map[string]any{"Cents": 5}, ""},
		"zero":         {map[string]any{"Cents": 5, "Card": ""}, ""},
		"one too many": {map[string]any{"Cents": 5, "Card": "visa"}, "args[0].Card"},
		"a wrong type": {map[string]any{"Cents": "5"}, "Cents"},
	} {
		for _, isTell := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " ", isTell), func(t *testing.T) {
				captureLog(t)
				ledger, booked := parti.NewKind[struct{}]("Ledger"), 0
				parti.NewTurn(ledger, "book", func(_ *parti.Turn[struct{}], p payment) (none, error) {
					booked += p.Cents
					return none{}, nil
				})
				book := parti.Remote[map[string]any, none]("Ledger", "book")
				pay := parti.NewTurn(ledger, "pay", func(t *parti.Turn[struct{}], _ none) (none, error) {
					if isTell {
						book.Tell(t, "b", c.arg)
					} else {
						book.Remind(t, c.arg, parti.Schedule{})
					}
					return none{}, nil
				})
				sandbox := parti.NewSandbox(ledger)
				_, err := pay.Call(t.Context(), sandbox, "a", none{})
				equal(t, sandbox.Advance(time.Hour), nil)
				if equal(t, booked == 5, c.cause == ""); c.cause != "" {
					contains(t, fmt.Sprint(err), "HANDLER_FAILED", c.cause)
				}
			})
		}
	}
}
