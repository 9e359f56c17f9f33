package parti_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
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
	sandbox := parti.NewSandbox(inbox)
	of(mail.Call(t.Context(), sandbox, "a", notice{"x", "first", 2, "error"})).ok(t)
	contains(t, fmt.Sprint(sandbox.Advance(0)), "broken")
	equal(t, sandbox.Advance(999*time.Millisecond), nil)
	contains(t, fmt.Sprint(sandbox.Advance(time.Millisecond)), "broken")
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

// These turns name themselves and each other, which NewTurn would make an initialization cycle.
var (
	player = parti.NewKind[box[[]time.Time]]("Player")
	ping   = parti.DeclareTurn[int, none](player, "ping")
	pong   = parti.NewTurn(player, "pong", func(t *parti.Turn[box[[]time.Time]], left int) (none, error) {
		ping.Remind(t, left-1, parti.Schedule{After: time.Hour})
		return none{}, nil
	})
	_ = ping.Define(func(t *parti.Turn[box[[]time.Time]], left int) (none, error) {
		if t.State.Value = append(t.State.Value, t.Now); left > 0 {
			pong.Tell(t, t.Key, left)
		}
		return none{}, nil
	})
	times = parti.NewShared(player, "times", func(s *parti.Shared[box[[]time.Time]], _ none) ([]time.Time, error) {
		return s.State.Value, nil
	})
)

func TestAReminderThatRenewsItselfRunsEachTimeItIsDue(t *testing.T) {
	sandbox, start := parti.NewSandbox(player), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	sandbox.SetNow(start)
	of(ping.Call(t.Context(), sandbox, "a", 9)).ok(t)
	equal(t, sandbox.Advance(150*time.Minute), nil)
	of(times.Call(t.Context(), sandbox, "a", none{})).is(t, []time.Time{start, start.Add(time.Hour), start.Add(2 * time.Hour)})
	equal(t, sandbox.Now().UTC(), start.Add(150*time.Minute))
}

func TestADeclaredMethodNeedsExactlyOneFunction(t *testing.T) {
	panics := func(words string, work func()) {
		defer func() { contains(t, fmt.Sprint(recover()), words) }()
		work()
	}
	kind, run := parti.NewKind[State]("A"), func(shared, none) (int, error) { return 1, nil }
	one := parti.DeclareShared[none, int](kind, "one")
	panics("A.one is declared but has no function", func() { parti.NewSandbox(kind) })
	of(one.Define(run).Call(t.Context(), parti.NewSandbox(kind), "a", none{})).is(t, 1)
	panics("defined twice", func() { one.Define(run) })
}

func TestTheSandboxHasTheCronFormsOfACluster(t *testing.T) {
	path := os.Getenv("PARTI_TEST_CRON_FORMS")
	if path == "" {
		t.Skip("PARTI_TEST_CRON_FORMS does not name tests/sdks/cron_forms.json")
	}
	var forms []struct {
		Cron, Timezone string
		After          time.Time
		Next           []time.Time
	}
	equal(t, json.Unmarshal(of(os.ReadFile(path)).ok(t), &forms), nil)
	for _, form := range forms {
		t.Run(form.Cron+" "+form.Timezone, func(t *testing.T) {
			sandbox := parti.NewSandbox(gauge)
			sandbox.SetNow(form.After)
			planned := of(plan.Call(t.Context(), sandbox, "a", parti.Schedule{Cron: form.Cron, Timezone: form.Timezone}))
			if form.Next == nil {
				planned.fails(t, failed)
				return
			}
			planned.ok(t)
			for count, at := range form.Next {
				equal(t, sandbox.Advance(at.Sub(sandbox.Now())-time.Millisecond), nil)
				reaches(t, sandbox, "a", count)
				equal(t, sandbox.Advance(time.Millisecond), nil)
				reaches(t, sandbox, "a", count+1)
			}
		})
	}
}
