package parti_test

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type meterState struct {
	Runs []int `json:"runs"` // the second of each, times its argument
}

var (
	meterStart = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	meter      = parti.NewKind[meterState]("Meter")
	meterRenew = parti.DeclareTurn[none, none](meter, "renew")
)

var meterBill = parti.NewTurn(meter, "bill", func(t *parti.Turn[meterState], sign int) (none, error) {
	t.State.Runs = append(t.State.Runs, sign*int(t.Now.Sub(meterStart)/time.Second))
	return none{}, nil
})

var _ = meterRenew.Define(func(t *parti.Turn[meterState], _ none) (none, error) {
	t.State.Runs = append(t.State.Runs, t.MissedTicks)
	meterRenew.Remind(t, none{}, parti.Schedule{Every: time.Minute})
	return none{}, nil
})

// meterChange carries out its steps, and returns the runs so far.
var meterChange = parti.NewTurn(meter, "change", func(t *parti.Turn[meterState], steps string) ([]int, error) {
	for step := range strings.FieldsSeq(steps) {
		when := map[string]parti.Schedule{
			"every":   {Every: time.Minute},
			"negated": {Every: time.Minute},
			"slower":  {Every: 90 * time.Second},
			"soon":    {Every: time.Minute, After: 20 * time.Second},
			"after":   {Every: time.Minute, After: time.Minute},
			"at":      {Every: time.Minute, At: t.Now.Add(time.Minute)},
			"once":    {After: time.Minute},
			"cron":    {Cron: "* * * * *", Timezone: "UTC"},
		}[step]
		switch when.Name = "bill"; step {
		case "cancel":
			t.CancelReminder("bill")
		case "erase":
			t.EraseEntity()
		case "negated":
			meterBill.Remind(t, -1, when)
		default:
			meterBill.Remind(t, 1, when)
		}
	}
	return t.State.Runs, nil
})

func startMeter(t *testing.T) (*parti.Sandbox, func(steps string) []int) {
	sandbox := parti.NewSandbox(meter)
	sandbox.SetNow(meterStart)
	return sandbox, func(steps string) []int { return of(meterChange.Call(t.Context(), sandbox, "a", steps)).ok(t) }
}

func TestAReminderThatIsSetAgainRunsAsInACluster(t *testing.T) {
	var cases []struct {
		Case  string
		Steps [][2]any
		Runs  []int
	}
	path := cmp.Or(os.Getenv("PARTI_TEST_REMINDERS"), "../../../tests/sdks/repeating_reminders.json")
	equal(t, json.Unmarshal(of(os.ReadFile(path)).ok(t), &cases), nil)
	for _, one := range cases {
		sandbox, change := startMeter(t)
		for second := 0.0; second < 180; second += 10 {
			for _, step := range one.Steps {
				if step[0] == second {
					change(step[1].(string))
				}
			}
			equal(t, sandbox.Advance(10*time.Second), nil)
		}
		if runs := change(""); !slices.Equal(runs, one.Runs) {
			t.Errorf("%s: it ran at %v, not at %v", one.Case, runs, one.Runs)
		}
	}
}

func TestATickThatIsDueStaysDue(t *testing.T) {
	for _, step := range []string{"every", "cron"} {
		sandbox, change := startMeter(t)
		change(step)
		sandbox.SetNow(meterStart.Add(61 * time.Second))
		change(step)
		equal(t, sandbox.Advance(0), nil)
		equal(t, change(""), []int{61})
	}
}

func TestATickThatSetsItselfAgainDoesNotDrift(t *testing.T) {
	sandbox, change := startMeter(t)
	of(meterRenew.Call(t.Context(), sandbox, "a", none{})).ok(t)
	equal(t, sandbox.Advance(70*time.Second), nil)
	equal(t, sandbox.Advance(50*time.Second), nil)
	equal(t, change(""), []int{0, 0, 0})
}

func TestARetryAndAnUnnamedReminderMayHaveTheirKeysInAnotherOrder(t *testing.T) {
	kind := parti.NewKind[meterState]("Orders")
	place := parti.DeclareTurn[json.RawMessage, none](kind, "place")
	place.Define(func(t *parti.Turn[meterState], order json.RawMessage) (none, error) {
		place.Remind(t, order, parti.Schedule{After: time.Hour})
		return none{}, nil
	})
	sandbox := parti.NewSandbox(kind)
	for _, id := range [][]parti.CallOption{{parti.WithID("same")}, nil} {
		for n, order := range []string{`{"a":1,"b":2}`, `{"b":2,"a":1}`, `{"a":2,"b":1}`} {
			_, err := place.Call(t.Context(), sandbox, "a", json.RawMessage(order), id...)
			equal(t, err != nil, n == 2)
		}
	}
}
