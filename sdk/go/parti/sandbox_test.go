package parti_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestAPeriodicReminderCountsMissedRunsUntilItIsCancelled(t *testing.T) {
	weekdays := parti.Schedule{Cron: "30 */1 * jan-MAR 1-5,7", Timezone: "Asia/Kolkata"}
	for _, when := range []parti.Schedule{{Every: time.Hour}, weekdays} {
		ctx, sandbox := t.Context(), parti.NewSandbox(gauge)
		sandbox.SetNow(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
		of(plan.Call(ctx, sandbox, "a", when)).ok(t)
		for _, minutes := range []time.Duration{59, 1, 210, 30} {
			equal(t, sandbox.Advance(minutes*time.Minute), nil)
		}
		equal(t, of(read.Call(ctx, sandbox, "a", none{})).ok(t).Ticks, []int{0, 2, 0})
		of(erase.Call(ctx, sandbox, "a", none{})).ok(t)
		equal(t, sandbox.Advance(time.Hour), nil)
		reaches(t, sandbox, "a", 0)
	}
}

func TestAFailedTellIsReportedAndRetried(t *testing.T) {
	sandbox := parti.NewSandbox(gauge)
	of(pass.Call(t.Context(), sandbox, "a", parti.Args{"keep", 1})).ok(t)
	contains(t, fmt.Sprint(sandbox.Advance(0)), "Gauge.keep")
	equal(t, sandbox.Advance(999*time.Millisecond), nil)
	contains(t, fmt.Sprint(sandbox.Advance(time.Millisecond)), "Gauge.keep")
}

func TestAnIDIsForgottenAfterMinutes(t *testing.T) {
	sandbox := parti.NewSandbox(gauge)
	of(add.Call(t.Context(), sandbox, "a", 1, parti.WithID("id"))).is(t, 1)
	equal(t, sandbox.Advance(time.Hour), nil)
	of(add.Call(t.Context(), sandbox, "a", 1, parti.WithID("id"))).is(t, 2)
}

// touch serves a kind, and returns the state that a turn which changes nothing sees.
func touch[S any](t *testing.T, sandbox *parti.Sandbox, kind *parti.Kind[S]) outcome[S] {
	method := parti.NewTurn(kind, "touch", func(t *parti.Turn[S], _ none) (S, error) { return t.State, nil })
	sandbox.Restart(kind)
	return of(method.Call(t.Context(), sandbox, "a", none{}))
}

func TestOlderCodeKeepsNewFieldsAndRefusesANewerVersion(t *testing.T) {
	type (
		narrow struct{ A int }
		wide   struct{ A, B int }
		summed struct{ Sum int }
	)
	sandbox := parti.NewSandbox(gauge)
	touch(t, sandbox, parti.NewKind[narrow]("User").WithDefaults(narrow{1})).is(t, narrow{1})
	touch(t, sandbox, parti.NewKind[wide]("User").WithDefaults(wide{9, 5})).is(t, wide{1, 5})
	touch(t, sandbox, parti.NewKind[narrow]("User")).is(t, narrow{1})
	upgrade := func(saved json.RawMessage, version int) (summed, error) {
		var old wide
		if err := json.Unmarshal(saved, &old); err != nil || version != 1 {
			return summed{}, errors.New("upgraded twice")
		}
		return summed{old.A + old.B}, nil
	}
	for range 2 {
		touch(t, sandbox, parti.NewKind[summed]("User").WithVersion(2, upgrade)).is(t, summed{6})
	}
	touch(t, sandbox, parti.NewKind[narrow]("User")).fails(t, "executed: NO", "version 2")
}

func TestADefinitionThatWouldLoseDataPanics(t *testing.T) {
	type (
		private  struct{ Items []struct{ price int } }
		embedded struct{ Count int }
		shadowed struct {
			embedded
			Count int
		}
		omitted struct {
			Stock int `json:"stock,omitempty"`
		}
	)
	_ = private{Items: []struct{ price int }{{price: 1}}}
	_ = shadowed{embedded: embedded{}}
	for words, define := range map[string]func(){
		"state.Items.price is unexported": func() { parti.NewKind[private]("A") },
		"state.Count is a second field":   func() { parti.NewKind[shadowed]("A") },
		"state.Done is a chan":            func() { parti.NewKind[struct{ Done chan int }]("A") },
		"state.Err is the interface":      func() { parti.NewKind[struct{ Err error }]("A") },
		"A.stock has a default":           func() { parti.NewKind[omitted]("A").WithDefaults(omitted{1}) },
		"argument.Items.price":            func() { parti.Remote[private, int]("A", "b") },
		"must be a struct":                func() { parti.NewKind[int]("A") },
		"defined twice":                   func() { parti.NewShared(gauge, "add", func(shared, int) (int, error) { return 0, nil }) },
	} {
		func() {
			defer func() { contains(t, fmt.Sprint(recover()), words) }()
			define()
		}()
	}
}
