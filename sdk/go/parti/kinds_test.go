package parti_test

// The entities that the tests run in a sandbox, behind the HTTP server, and in a cluster.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"log"
	"math"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

// TestMain serves the entities if PORT and PARTI_MEMBER are set, as a local cluster does.
func TestMain(m *testing.M) {
	if os.Getenv("PORT") != "" && os.Getenv("PARTI_MEMBER") != "" {
		log.Fatal(parti.Serve(gauge, journal))
	}
	os.Setenv("PARTI_HOST_SECRET", hostSecret)
	os.Exit(m.Run())
}

type Value struct {
	Big   int64
	Ratio float64
	Text  string
	Bytes []byte
	When  time.Time
	Any   any
	Names map[string]int
	Next  *Value
}

type State struct {
	Count int   `json:"count"`
	Kept  Value `json:"kept"`
	Ticks []int `json:"ticks"`
}

type (
	none   = parti.None
	turn   = *parti.Turn[State]
	shared = *parti.Shared[State]
	loss   struct{ Name, Place string }
)

// lossy has values that JSON would change, by the words with which each is refused.
var lossy = map[string]func() Value{
	`.Ratio is NaN`:                     func() Value { return Value{Ratio: math.NaN()} },
	`.Next.Ratio is +Inf`:               func() Value { return Value{Next: &Value{Ratio: math.Inf(1)}} },
	`.Text is a string that is not UTF`: func() Value { return Value{Text: "\xff"} },
	`.Names["\xff"] is a string`:        func() Value { return Value{Names: map[string]int{"\xff": 1}} },
	`.Any`:                              func() Value { return Value{Any: struct{ hidden int }{1}} },
	`is circular`: func() (v Value) {
		v.Next = &v
		return v
	},
}

var (
	gauge = parti.NewKind[State]("Gauge")
	add   = parti.NewTurn(gauge, "add", func(t turn, n int) (int, error) {
		t.State.Count += n
		return t.State.Count, nil
	})
	keep = parti.NewTurn(gauge, "keep", func(t turn, v Value) (Value, error) {
		t.State.Kept = v
		return v, nil
	})
	fail = parti.NewTurn(gauge, "fail", func(t turn, how string) (none, error) {
		t.State.Count = 100
		add.Tell(t, t.Key, 100)
		if how == "panic" {
			panic("broken")
		}
		if how == "expected" {
			return none{}, fmt.Errorf("wrapped: %w", parti.NewEntityError("Refused", t.Key, 1))
		}
		return none{}, errors.New("broken")
	})
	lose = parti.NewTurn(gauge, "lose", func(t turn, l loss) (result Value, err error) {
		t.State.Count++
		switch l.Place {
		case "state":
			t.State.Kept = lossy[l.Name]()
		case "tell":
			keep.Tell(t, t.Key, lossy[l.Name]())
		case "reminder":
			keep.Remind(t, lossy[l.Name](), parti.Schedule{})
		case "error":
			err = parti.NewEntityError("Lossy", lossy[l.Name]())
		case "result":
			result = lossy[l.Name]()
		case "interface":
			t.State.Kept.Any = []any{1}
		}
		return result, err
	})
	pass = parti.NewTurn(gauge, "pass", func(t turn, to parti.Args) (none, error) {
		parti.Remote[int, int]("Gauge", to[0].(string)).Tell(t, t.Key, int(to[1].(float64)))
		return none{}, nil
	})
	tick = parti.NewTurn(gauge, "tick", func(t turn, _ none) (none, error) {
		t.State.Count++
		t.State.Ticks = append(t.State.Ticks, t.MissedTicks)
		return none{}, nil
	})
	plan = parti.NewTurn(gauge, "plan", func(t turn, when parti.Schedule) (none, error) {
		tick.Remind(t, none{}, when)
		return none{}, nil
	})
	erase = parti.NewTurn(gauge, "erase", func(t turn, _ none) (none, error) {
		t.CancelReminder("tick")
		t.DeleteState()
		return none{}, nil
	})
	forget = parti.NewTurn(gauge, "forget", func(t turn, _ none) (none, error) {
		add.Tell(t, t.Key, 100)
		add.Remind(t, 100, parti.Schedule{})
		add.Tell(t, t.Key+" other", 1)
		t.EraseEntity()
		add.Remind(t, 7, parti.Schedule{Name: "after", After: 50 * time.Millisecond})
		return none{}, nil
	})
	wait = parti.NewTurn(gauge, "wait", func(t turn, _ none) (int, error) {
		return add.Call(t.Context(), parti.NewSandbox(gauge), t.Key, 1)
	})
	// linger takes its time unless its context ends.
	linger = parti.NewTurn(gauge, "linger", func(t turn, takes time.Duration) (int, error) {
		t.State.Count++
		return t.State.Count, pause(t.Context(), takes)
	})
	ponder = parti.NewShared(gauge, "ponder", func(s shared, takes time.Duration) (int, error) {
		if err := pause(s.Context(), takes); err != nil {
			return 0, err
		}
		return s.State.Count, nil
	})
	spell = parti.NewStream(gauge, "spell", func(t turn, word string, send func(string) error) error {
		t.State.Count++
		for _, letter := range word {
			if letter == '!' {
				return parti.NewEntityError("Shouted")
			}
			if letter == '.' {
				<-t.Context().Done()
			}
			_ = send(string(letter))
		}
		return nil
	})
	read     = parti.NewShared(gauge, "read", func(s shared, _ none) (State, error) { return s.State, nil })
	counts   = parti.NewWatch(gauge, "counts", func(s shared, _ none) (int, error) { return s.State.Count, nil })
	alone    = parti.NewWatch(gauge, "alone", viewOf)
	together = parti.NewFanOut(gauge, "together", viewOf)
	change   = parti.NewShared(gauge, "change", func(s shared, _ none) (none, error) {
		s.State.Count++
		return none{}, nil
	})
	relay = parti.NewShared(gauge, "relay", func(s shared, method string) (any, error) {
		return parti.Remote[parti.Args, any]("Gauge", method).Call(s.Context(), s, s.Key, nil, parti.WithID("id"))
	})
	addLater = parti.NewTurn(gauge, "addLater", func(t turn, steps []string) (none, error) {
		for _, step := range steps { // "cancel", or an amount and a name
			if amount, name, _ := strings.Cut(step, " "); step == "cancel" {
				t.CancelReminder("add")
			} else {
				add.Remind(t, len(amount), parti.Schedule{After: time.Hour, Name: name})
			}
		}
		return none{}, nil
	})
	descend = parti.NewShared(gauge, "descend", func(s shared, _ none) (none, error) {
		return parti.Remote[none, none]("Gauge", "descend").Call(s.Context(), s, s.Key, none{})
	})
)

// view is all that one run of a subscription has seen.
type view struct {
	Run, Topic string
	Count      int
	Headers    map[string]string
}

func viewOf(s shared, topic string) (view, error) {
	if topic == "fail" && s.State.Count > 0 {
		return view{}, errors.New("no")
	}
	return view{rand.Text(), topic, s.State.Count, s.Headers()}, nil
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// outcome is a result with its error, on which a test makes one assertion.
type outcome[T any] struct {
	value T
	err   error
}

func of[T any](value T, err error) outcome[T] { return outcome[T]{value, err} }

func (o outcome[T]) ok(t *testing.T) T {
	t.Helper()
	if o.err != nil {
		t.Fatal(o.err)
	}
	return o.value
}

func (o outcome[T]) is(t *testing.T, want T) {
	t.Helper()
	equal(t, o.ok(t), want)
}

func (o outcome[T]) fails(t *testing.T, words ...string) {
	t.Helper()
	contains(t, fmt.Sprint(o.err), words...)
}

func contains(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Fatalf("%q is not in: %s", word, text)
		}
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// collect returns the first limit elements of a sequence, or those before its end or its error.
func collect[T any](items iter.Seq2[T, error], limit int) (got outcome[[]T]) {
	for item, err := range items {
		if got.err = err; err != nil {
			break
		}
		if got.value = append(got.value, item); len(got.value) == limit {
			break
		}
	}
	return got
}
