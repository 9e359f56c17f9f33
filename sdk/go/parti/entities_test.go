package parti_test

// These tests run in a sandbox, or against the cluster at PARTI_TEST_URL that serves the gauge.

import (
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

const failed = "HANDLER_FAILED (executed: YES)"

func fresh(t *testing.T) (context.Context, parti.Caller, string) {
	if os.Getenv("PARTI_TEST_URL") == "" {
		return t.Context(), parti.NewSandbox(gauge, journal), "a"
	}
	return t.Context(), connect(t), rand.Text()
}

// reaches waits until reminders and tells have brought the count of an entity to count.
func reaches(t *testing.T, via parti.Caller, key string, count int) {
	t.Helper()
	tries := 1000
	if sandbox, ok := via.(*parti.Sandbox); ok {
		equal(t, sandbox.Advance(0), nil)
		tries = 0
	}
	current := func() int { return of(read.Call(t.Context(), via, key, none{})).ok(t).Count }
	for ; tries > 0 && current() < count; tries-- {
		time.Sleep(30 * time.Millisecond)
	}
	equal(t, current(), count)
}

func TestEntitiesRunOneTurnAtATime(t *testing.T) {
	ctx, via, key := fresh(t)
	var calls sync.WaitGroup
	for range 50 {
		calls.Go(func() {
			_, _ = add.Call(ctx, via, key, 1)
		})
	}
	calls.Wait()
	of(add.Call(ctx, via, key, 0)).is(t, 50)
}

func TestEntitiesKeepValues(t *testing.T) {
	ctx, via, key := fresh(t)
	value := Value{math.MaxInt64, 0.1, "é\x00<\u2028🍎", []byte{0xff}, time.Unix(1, 2).UTC(),
		map[string]any{"a": []any{1.5, nil}}, map[string]int{}, &Value{}}
	of(keep.Call(ctx, via, key, value)).is(t, value)
	equal(t, of(read.Call(ctx, via, key, none{})).ok(t).Kept, value)
}

func TestEntitiesRunAnIDOnce(t *testing.T) {
	ctx, via, key := fresh(t)
	id := parti.WithID("an id/é")
	of(add.Call(ctx, via, key, 2, id)).is(t, 2)
	of(add.Call(ctx, via, key, 2, id)).is(t, 2)
	var failure *parti.Error
	if _, err := add.Call(ctx, via, key, 3, id); !errors.As(err, &failure) {
		t.Fatal(err)
	}
	equal(t, []string{failure.Reason, failure.CallID}, []string{"CONFLICT", "an id/é"})
}

func TestEntitiesSaveNothingAfterAnError(t *testing.T) {
	ctx, via, key := fresh(t)
	_, err := fail.Call(ctx, via, key, "expected")
	equal(t, err, error(parti.NewEntityError("Refused", key, 1.0)))
	equal(t, errors.Is(err, parti.NewEntityError("Refused")), true)
	of(fail.Call(ctx, via, key, "error")).fails(t, failed, "broken")
	of(fail.Call(ctx, via, key, "panic")).fails(t, failed, "broken")
	of(pass.Call(ctx, via, key, parti.Args{"add", 1})).ok(t)
	reaches(t, via, key, 1)
}

func TestEntitiesAreErasedWithTheirRemindersAndTells(t *testing.T) {
	ctx, via, key := fresh(t)
	of(add.Call(ctx, via, key, 100)).ok(t)
	of(plan.Call(ctx, via, key, parti.Schedule{Every: 20 * time.Millisecond})).ok(t)
	of(forget.Call(ctx, via, key, none{})).ok(t)
	if sandbox, ok := via.(*parti.Sandbox); ok {
		equal(t, sandbox.Advance(time.Second), nil)
	}
	reaches(t, via, key+" other", 1)
	reaches(t, via, key, 7)
}

func TestEntitiesRefuseWrongCalls(t *testing.T) {
	ctx, via, key := fresh(t)
	call := func(method string, args ...any) outcome[any] {
		return of(parti.Remote[parti.Args, any]("Gauge", method).Call(ctx, via, key, args))
	}
	const refused = "INVALID_ARGUMENT (executed: NO)"
	call("nothing").fails(t, "NOT_FOUND (executed: NO)")
	call("add").fails(t, refused, "one argument")
	call("add", "1").fails(t, refused, "string")
	call("add", nil).fails(t, refused, "null")
	call("erase", 1).fails(t, refused, "no argument")
	call("keep", map[string]int{"BIG": 1}).fails(t, refused, "BIG differs from the field Big")
	call("keep", map[string]int64{"Any": 1<<53 + 1}).fails(t, refused, ".Any is 9007199254740993")
	of(add.Call(ctx, via, "", 1)).fails(t, refused, "key")
	of(keep.Call(ctx, via, key, Value{Text: strings.Repeat("x", 1<<20)})).fails(t, refused, "bytes")
}

func TestEntitiesRefuseEachLossyValueByName(t *testing.T) {
	ctx, via, key := fresh(t)
	for words, create := range lossy {
		for _, place := range []string{"state", "result", "tell", "reminder", "error"} {
			of(lose.Call(ctx, via, key, loss{words, place})).fails(t, failed, words)
		}
		of(keep.Call(ctx, via, key, create())).fails(t, "executed: NO", words)
	}
	of(lose.Call(ctx, via, key, loss{Place: "interface"})).fails(t, "state.Kept.Any[0]", "the type int")
	of(add.Call(ctx, via, key, 0)).is(t, 0)
}

func TestEntitiesSetReminders(t *testing.T) {
	ctx, via, key := fresh(t)
	leap := parti.Schedule{Cron: "0 0 29 2 *", Timezone: "UTC", Name: "leap"}
	for _, when := range []parti.Schedule{{Every: time.Hour}, leap, {At: time.Unix(1, 0)}} {
		of(plan.Call(ctx, via, key, when)).ok(t)
	}
	reaches(t, via, key, 1)
	of(plan.Call(ctx, via, key, parti.Schedule{Every: 1})).fails(t, failed, "Every")
	of(plan.Call(ctx, via, key, parti.Schedule{Cron: "* * * * *"})).fails(t, failed, "Timezone")
	of(plan.Call(ctx, via, key, parti.Schedule{Cron: "61 * * * *", Timezone: "UTC"})).fails(t, failed, "61")
	of(pass.Call(ctx, via, key, parti.Args{"read", 1})).fails(t, failed, "Gauge.read")
	of(erase.Call(ctx, via, key, none{})).ok(t)
	of(add.Call(ctx, via, key, 0)).is(t, 0)
}

func TestEntitiesLetASharedMethodCallNoTurn(t *testing.T) {
	ctx, via, key := fresh(t)
	for _, method := range []string{"tick", "spell"} {
		of(relay.Call(ctx, via, key, method)).fails(t, failed, method+" is a turn", "only shared methods")
	}
	of(relay.Call(ctx, via, key, "read")).ok(t)
	of(add.Call(ctx, via, key, 0)).is(t, 0)
}

func TestEntitiesReplaceAnUnnamedReminderOnlyWithTheSameArgument(t *testing.T) {
	ctx, via, key := fresh(t)
	set := func(steps ...string) outcome[none] { return of(addLater.Call(ctx, via, key, steps)) }
	set("i", "ii").fails(t, failed, "Gauge.add is already set", "its own name")
	set("i", "i").ok(t)
	set("i").ok(t)
	set("ii").fails(t, failed, "already set")
	set("ii other", "ii add").ok(t)
	set("i").fails(t, failed, "already set")
	set("cancel", "i").ok(t)
}

func TestEntitiesFailWhatCouldDeadlockOrGetLost(t *testing.T) {
	ctx, via, key := fresh(t)
	of(wait.Call(ctx, via, key, none{})).fails(t, failed, "cannot wait for Gauge.add")
	of(change.Call(ctx, via, key, none{})).fails(t, failed, "changed the state")
	of(descend.Call(ctx, via, key, none{})).fails(t, failed)
}

func TestEntitiesStreamAndRepeatChunks(t *testing.T) {
	ctx, via, key := fresh(t)
	for range 2 {
		collect(spell.Call(ctx, via, key, "a🍎", parti.WithID("word")), 9).is(t, []string{"a", "🍎"})
	}
	of(spell.Cancel(ctx, via, key, "word")).is(t, false)
	collect(spell.Call(ctx, via, key, "!"), 9).fails(t, "Shouted")
	collect(spell.Call(ctx, via, key, "a!"), 9).fails(t, "Shouted")
	of(add.Call(ctx, via, key, 0)).is(t, 1)
}

func TestEntitiesStreamRollsBackWhenLeftOrCancelled(t *testing.T) {
	ctx, via, key := fresh(t)
	collect(spell.Call(ctx, via, key, "a.b"), 1).is(t, []string{"a"})
	var last error
	for _, last = range spell.Call(ctx, via, key, "a.b", parti.WithID("long")) {
		if last == nil {
			of(spell.Cancel(ctx, via, key, "long")).is(t, true)
		}
	}
	equal(t, errors.Is(last, parti.NewEntityError("Cancelled")), true)
	of(add.Call(ctx, via, key, 0)).is(t, 0)
}

func TestEntitiesStreamEachSavedTurnToSubscribers(t *testing.T) {
	ctx, via, key := fresh(t)
	var seen []int
	for count, err := range counts.Call(ctx, via, key, none{}) {
		if seen = append(seen, of(count, err).ok(t)); len(seen) == 3 {
			break
		}
		of(add.Call(ctx, via, key, 2)).ok(t)
	}
	equal(t, seen, []int{0, 2, 4})
}

func TestEntitiesShareARunOnlyAmongEqualSubscriptionsWithFanOut(t *testing.T) {
	ctx, via, key := fresh(t)
	type headers = map[string]string
	var stops []func()
	open := func(method *parti.Stream[string, view], topic string, given headers) func() outcome[view] {
		next, stop := iter.Pull2(method.Call(ctx, via, key, topic, parti.WithHeaders(given)))
		t.Cleanup(stop)
		stops = append(stops, stop)
		return func() outcome[view] {
			value, err, _ := next()
			return of(value, err)
		}
	}
	x, traced := headers{"user": "x"}, headers{"User": "x", "traceparent": "00-" + strings.Repeat("1", 32) + "-2222222222222222-01"}
	viewers := []func() outcome[view]{
		open(together, "a", x), open(together, "a", traced), open(together, "b", x),
		open(together, "a", headers{"user": "y"}), open(together, "a", nil), open(alone, "a", x), open(alone, "a", x),
	}
	runs := func() (firsts []int) {
		var seen []string
		for index, next := range viewers {
			seen = append(seen, next().ok(t).Run)
			firsts = append(firsts, slices.Index(seen, seen[index]))
		}
		return firsts
	}
	equal(t, runs(), []int{0, 1, 2, 3, 4, 5, 6})
	failing := []func() outcome[view]{open(together, "fail", x), open(together, "fail", x)}
	for _, next := range failing {
		next().ok(t)
	}
	of(add.Call(ctx, via, key, 1)).ok(t)
	for _, next := range failing {
		next().fails(t, "HANDLER_FAILED")
	}
	equal(t, runs(), []int{0, 0, 2, 3, 4, 5, 6})
	stops[0]()
	of(add.Call(ctx, via, key, 1)).ok(t)
	kept, late := viewers[1]().ok(t), open(together, "a", traced)().ok(t)
	equal(t, []view{kept, late}, []view{{kept.Run, "a", 2, x}, {late.Run, "a", 2, x}})
	equal(t, kept.Run == late.Run, false)
}
