package parti_test

// Structs that embed Extra, and the other places in which code meets data of another release.

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type extraOrder struct {
	parti.Extra
	ID   string
	N    int
	Home struct {
		parti.Extra
		City string
	}
}

func TestWithExtraEachSavedFieldStaysWithItsStruct(t *testing.T) {
	captureLog(t)
	for seed := range seeds {
		if got, want := release(t, seed, 1+int(seed%9), seed%2 == 0, func(o *extraOrder) { o.N++ }); !slices.Equal(got, want) {
			t.Fatalf("PARTI_SEED=%d:\n got %+v\nwant %+v", seed, got, want)
		}
	}
}

func TestExtraFollowsItsStructThroughALogButIsNotSent(t *testing.T) {
	captureLog(t)
	newer, older := parti.NewKind[struct{ Open newOrder }]("Shop"), parti.NewKind[struct{ Open extraOrder }]("Shop")
	parti.NewLog[newOrder](newer, "done")
	swap := parti.NewTurn(newer, "swap", func(t *parti.Turn[struct{ Open newOrder }], o newOrder) (newOrder, error) {
		o, t.State.Open = t.State.Open, o
		return o, nil
	})
	done := parti.NewLog[extraOrder](older, "done")
	cycle := parti.NewTurn(older, "cycle", func(t *parti.Turn[struct{ Open extraOrder }], _ none) (extraOrder, error) {
		done.Append(t, t.State.Open)
		read, err := done.Read(t, 0, -1)
		t.State.Open = read[0]
		return read[0], err
	})
	sandbox, paid := parti.NewSandbox(newer), newOrder{ID: "a", Note: "paid"}
	of(swap.Call(t.Context(), sandbox, "a", paid)).ok(t)
	sandbox.Restart(older)
	of(cycle.Call(t.Context(), sandbox, "a", none{})).is(t, extraOrder{ID: "a"})
	sandbox.Restart(newer)
	of(swap.Call(t.Context(), sandbox, "a", newOrder{})).is(t, paid)
}

func TestRebuildingAStructWithExtraWaitsButEditingRemovingOrAddingOneDoesNot(t *testing.T) {
	type desk struct{ Due []extraOrder }
	captureLog(t)
	waits := func(change func(*desk)) bool {
		got := after(parti.NewKind[desk]("Gauge"), `{"Due":[{"ID":"a","Paid":true},{"ID":"b","Paid":true}]}`, change)
		return strings.Contains(got, `"busy"`) && strings.Contains(got, "state.Due[*].Paid")
	}
	equal(t, waits(func(d *desk) { d.Due[0].ID = "c" }), false)
	equal(t, waits(func(d *desk) { d.Due = d.Due[1:] }), false)
	equal(t, waits(func(d *desk) { d.Due = append(d.Due, extraOrder{}) }), false)
	equal(t, waits(func(d *desk) { d.Due[1].N++; d.Due = d.Due[1:] }), false)
	equal(t, waits(func(d *desk) { d.Due[0] = extraOrder{ID: "a"} }), true)
}

func TestAStructWithoutExtraDoesNotLoseItsSavedFieldsInALog(t *testing.T) {
	type desk struct{ Open []item }
	captureLog(t)
	kind := parti.NewKind[desk]("Gauge")
	done := parti.NewLog[item](kind, "done")
	parti.NewTurn(kind, "finish", func(t *parti.Turn[desk], _ none) (none, error) {
		done.Append(t, t.State.Open[0])
		t.State.Open = nil
		return none{}, nil
	})
	type paid struct{ Open []struct{ ID, N, Paid int } }
	newer := parti.NewKind[paid]("Gauge")
	add := parti.NewTurn(newer, "add", func(t *parti.Turn[paid], _ none) (none, error) {
		t.State.Open = append(t.State.Open, struct{ ID, N, Paid int }{1, 1, 1})
		return none{}, nil
	})
	sandbox := parti.NewSandbox(newer)
	of(add.Call(t.Context(), sandbox, "a", none{})).ok(t)
	sandbox.Restart(kind)
	_, err := parti.Remote[none, none]("Gauge", "finish").Call(t.Context(), sandbox, "a", none{})
	contains(t, fmt.Sprint(err), "state.Open[*].Paid", "parti.Extra")
}

func TestExtraMustBeEmbedded(t *testing.T) {
	defer func() { contains(t, recover().(string), "state.Rest must be embedded") }()
	parti.NewKind[struct{ Rest parti.Extra }]("Shop")
}

func TestAnUnknownFieldOfAnArgumentWaitsUnlessItIsZero(t *testing.T) {
	kind := parti.NewKind[struct{}]("Shop")
	parti.NewTurn(kind, "echo", func(_ *parti.Turn[struct{}], o []plainOrder) (string, error) { return o[0].ID, nil })
	echo := parti.Remote[[]newOrder, string]("Shop", "echo")
	of(echo.Call(t.Context(), parti.NewSandbox(kind), "a", []newOrder{{ID: "a"}})).is(t, "a")
	_, err := echo.Call(t.Context(), parti.NewSandbox(kind), "a", []newOrder{{ID: "a"}, {Note: "paid"}})
	contains(t, fmt.Sprint(err), "OVERLOADED", "Shop.echo: args[0][*].Note")
}

func TestAReminderWithAnUnreadFieldDoesNotRun(t *testing.T) {
	before, after := parti.NewKind[struct{}]("Plan"), parti.NewKind[struct{}]("Plan")
	bill := parti.NewTurn(before, "bill", func(*parti.Turn[struct{}], newOrder) (int, error) { return 0, nil })
	parti.NewTurn(after, "bill", func(*parti.Turn[struct{}], plainOrder) (int, error) { return 0, nil })
	begin := parti.NewTurn(before, "begin", func(turn *parti.Turn[struct{}], order newOrder) (int, error) {
		bill.Remind(turn, order, parti.Schedule{After: time.Hour})
		return 0, nil
	})
	sandbox := parti.NewSandbox(before)
	of(begin.Call(t.Context(), sandbox, "a", newOrder{ID: "a", Note: "paid"})).is(t, 0)
	sandbox.Restart(after)
	contains(t, fmt.Sprint(sandbox.Advance(time.Hour)), "Plan.bill: args[0].Note")
}

type ownJSON struct{ City string }

func (o ownJSON) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"City": o.City})
}

func (o *ownJSON) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, (*struct{ City string })(o))
}

func TestAFieldThatAMarshalMethodWouldLoseNamesThatMethod(t *testing.T) {
	got := after(parti.NewKind[struct{ Home ownJSON }]("Gauge"), `{"Home":{"City":"a","Zip":"1"}}`, func(*struct{ Home ownJSON }) {})
	contains(t, got, "busy", "state.Home.Zip", "MarshalJSON")
}

func TestEntitiesKeepLargeIntegersInErrors(t *testing.T) {
	ctx, via, key := fresh(t)
	_, err := notFound.Call(ctx, via, key, none{})
	want := []any{1.0, int64(math.MinInt64), []any{uint64(math.MaxUint64)}, map[string]any{"f": 1e19}}
	if raised := (*parti.EntityError)(nil); !errors.As(err, &raised) || !reflect.DeepEqual(raised.Args, want) {
		t.Fatalf("%#v", err)
	}
}

var (
	notFound = parti.NewTurn(gauge, "notFound", func(turn, none) (none, error) {
		return none{}, parti.NewEntityError("NotFound", 1, math.MinInt64, []uint64{math.MaxUint64}, map[string]float64{"f": 1e19})
	})
)

type unwrapping struct{ http.ResponseWriter }

func (u unwrapping) Unwrap() http.ResponseWriter { return u.ResponseWriter }

func TestAMiddlewareThatCannotFlushIsLoggedAndNamedInTheManifest(t *testing.T) {
	logged := captureLog(t)
	for _, hides := range []bool{false, true} {
		response := httptest.NewRecorder()
		var w http.ResponseWriter = unwrapping{response}
		if hides {
			w = struct{ http.ResponseWriter }{response}
		}
		hosted(gauge).ServeHTTP(w, httptest.NewRequest("GET", "/parti/manifest", nil))
		equal(t, strings.Contains(response.Body.String(), `"warnings":["the handler's ResponseWriter cannot Flush`), hides)
		equal(t, strings.Contains(logged.String(), "cannot Flush"), hides)
	}
}
