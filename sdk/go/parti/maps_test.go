package parti_test

// Maps in a sandbox: a seeded comparison with a Go map, and their rules and limits.

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	model     = map[string][]int
	stateless = struct{}
)

// twin applies random steps to a map and to its model.
type twin struct {
	*rand.Rand
	big *parti.Map[[]int]
}

func (w twin) prefix() string {
	return []string{"\x01", "1", "a", "é", "\ue000", "\U0010ffff"}[w.IntN(6)]
}

func (w twin) key() string { return w.prefix() + []string{"", "1", "\U0010ffff"}[w.IntN(3)] }

func (w twin) maybe(text string) string { return []string{text, "", "", ""}[w.IntN(4)] }

func (w twin) compare(c parti.AnyContext, want model) (err error) {
	var got, wanted any
	switch w.IntN(3) {
	case 0:
		got, err = w.big.Count(c)
		wanted = len(want)
	case 1:
		keys, found := []string{w.key(), w.key(), w.key()}, map[string]*[]int{}
		for _, key := range keys {
			if value, ok := want[key]; ok {
				found[key] = &value
			}
		}
		got, err = w.big.GetMany(c, keys...)
		wanted = found
	default:
		r := parti.Range{Prefix: w.maybe(w.prefix()), After: w.maybe(w.key()), Before: w.maybe(w.key()), Limit: 1 + w.IntN(8)}
		var page []parti.MapEntry[[]int]
		for _, key := range slices.Sorted(maps.Keys(want)) {
			if strings.HasPrefix(key, r.Prefix) && key > r.After && (r.Before == "" || key < r.Before) && len(page) < r.Limit {
				page = append(page, parti.MapEntry[[]int]{Key: key, Value: new(want[key])})
			}
		}
		got, err = w.big.Page(c, r)
		wanted = page
	}
	if err == nil && !reflect.DeepEqual(got, wanted) {
		err = fmt.Errorf("got %v, want %v of %v", got, wanted, want)
	}
	return err
}

func (w twin) step(t *parti.Turn[stateless], want model, n int) error {
	switch key, dice := w.key(), w.IntN(100); {
	case dice < 35:
		w.big.Set(t, key, &[]int{n})
		want[key] = []int{n}
	case dice < 50:
		w.big.Delete(t, key)
		delete(want, key)
	case dice < 65:
		value, err := w.big.Get(t, key)
		if value != nil {
			*value, want[key] = append(*value, n), append(slices.Clone(want[key]), n)
		}
		return err
	case dice < 69:
		[]func(){func() { w.big.Clear(t) }, t.DeleteState, t.EraseEntity}[dice%3]()
		clear(want)
	case dice < 72:
		return parti.NewEntityError("Undone")
	default:
		return w.compare(t, want)
	}
	return nil
}

func negated(numbers []int) (result []int) {
	for _, n := range numbers {
		result = append(result, -n)
	}
	return result
}

func TestAMapEqualsAGoMapThroughFailingTurnsSharedReadsAndReleases(t *testing.T) {
	type dictionary struct{ Big model }
	for seed := range seeds {
		w, want := twin{Rand: rand.New(rand.NewPCG(seed, 0))}, model{}
		for range seed % 2 * 9 {
			want[w.key()] = []int{1}
		}
		first := parti.NewKind[dictionary]("Twin").WithDefaults(dictionary{want})
		sandbox := parti.NewSandbox(first)
		save := parti.NewTurn(first, "save", func(*parti.Turn[dictionary], none) (none, error) { return none{}, nil })
		of(save.Call(t.Context(), sandbox, "a", none{})).ok(t)
		for version := 1; version <= 2; version++ {
			kind := parti.NewKind[stateless]("Twin").WithVersion(version, nil)
			w.big = parti.NewMap[[]int](kind, "Big").WithUpgrade(func(saved json.RawMessage, _ int) (old []int, err error) {
				err = json.Unmarshal(saved, &old)
				return negated(old), err
			})
			run := parti.NewTurn(kind, "run", func(t *parti.Turn[stateless], n int) (_ none, err error) {
				next := maps.Clone(want)
				for steps := 1 + w.IntN(7); steps > 0 && err == nil; steps-- {
					err = w.step(t, next, n)
				}
				if err == nil {
					want = next
				}
				return none{}, err
			})
			// It begins before a turn, and reads after it.
			read := parti.NewShared(kind, "read", func(s *parti.Shared[stateless], n int) (none, error) {
				before := want
				if _, err := run.Call(t.Context(), sandbox, "a", n); err != nil && !errors.Is(err, parti.NewEntityError("Undone")) {
					return none{}, err
				}
				return none{}, w.compare(s, before)
			})
			sandbox.Restart(kind)
			for n := 2; n < 10; n++ {
				if _, err := read.Call(t.Context(), sandbox, "a", n); err != nil {
					t.Fatalf("PARTI_SEED=%d: %v", seed, err)
				}
			}
			for key, value := range want {
				want[key] = negated(value)
			}
		}
	}
}

type (
	newItem struct {
		N    float64
		Note string
	}
	oldItem       struct{ N float64 }
	itemWithExtra struct {
		parti.Extra
		N float64
	}
	crate[V any] struct{ Last *V }
)

// runRelease calls a turn three times with one id, in a release whose map has values of the type V.
func runRelease[V any](t *testing.T, sandbox *parti.Sandbox, run func(*parti.Turn[crate[V]], *parti.Map[V])) (err error) {
	kind, runs := parti.NewKind[crate[V]]("Crate"), 0
	items := parti.NewMap[V](kind, "items")
	turn := parti.NewTurn(kind, "run", func(t *parti.Turn[crate[V]], _ none) (none, error) {
		runs++
		run(t, items)
		return none{}, nil
	})
	sandbox.Restart(kind)
	id := parti.WithID(fmt.Sprint(rand.Int()))
	for range 3 {
		_, err = turn.Call(t.Context(), sandbox, "k", none{}, id)
	}
	equal(t, runs == 1 || parti.ReasonOf(err) == "HANDLER_FAILED", true)
	return err
}

// crates returns a sandbox with the entries a and b, which have notes, and c, which has none.
func crates(t *testing.T) *parti.Sandbox {
	captureLog(t)
	sandbox := parti.NewSandbox(parti.NewKind[stateless]("Other"))
	equal(t, runRelease(t, sandbox, func(t *parti.Turn[crate[newItem]], items *parti.Map[newItem]) {
		items.Set(t, "a", &newItem{1, "a"})
		items.Set(t, "b", &newItem{2, "b"})
		items.Set(t, "c", &newItem{3, ""})
	}), nil)
	return sandbox
}

func contentOf(t *testing.T, sandbox *parti.Sandbox) (text string) {
	equal(t, runRelease(t, sandbox, func(t *parti.Turn[crate[newItem]], items *parti.Map[newItem]) {
		page, _ := items.Page(t, parti.Range{})
		for _, each := range page {
			text += fmt.Sprint(each.Key, *each.Value)
		}
		if t.State.Last != nil {
			text += fmt.Sprint("last", *t.State.Last)
		}
	}), nil)
	return text
}

const unchangedCrate = "a{1 a}b{2 b}c{3 }"

func olderCodeKeepsNewerFields[V any](t *testing.T, setN func(*V, float64)) {
	type turn = *parti.Turn[crate[V]]
	get := func(t turn, m *parti.Map[V], key string) *V { return of(m.Get(t, key)).value }
	made := func() (value *V) { value = new(V); setN(value, 7); return value }
	for name, c := range map[string]struct {
		run  func(turn, *parti.Map[V])
		want string // empty if it waits
	}{
		"edits":              {func(t turn, m *parti.Map[V]) { setN(get(t, m, "a"), 7) }, "a{7 a}b{2 b}c{3 }"},
		"reads and adds":     {func(t turn, m *parti.Map[V]) { get(t, m, "a"); m.Set(t, "d", made()) }, unchangedCrate + "d{7 }"},
		"moves":              {func(t turn, m *parti.Map[V]) { m.Set(t, "d", get(t, m, "a")); m.Set(t, "a", made()) }, "a{7 }b{2 b}c{3 }d{1 a}"},
		"moves to the state": {func(t turn, m *parti.Map[V]) { t.State.Last = get(t, m, "a"); m.Delete(t, "a") }, "b{2 b}c{3 }last{1 a}"},
		"deletes":            {func(t turn, m *parti.Map[V]) { setN(get(t, m, "b"), 7); get(t, m, "a"); m.Delete(t, "a") }, "b{7 b}c{3 }"},
		"replaces a default": {func(t turn, m *parti.Map[V]) { m.Set(t, "c", made()) }, "a{1 a}b{2 b}c{7 }"},
		"replaces":           {func(t turn, m *parti.Map[V]) { get(t, m, "a"); m.Set(t, "a", made()) }, ""},
		"replaces unread":    {func(t turn, m *parti.Map[V]) { m.Set(t, "a", made()) }, ""},
	} {
		t.Run(fmt.Sprintf("%T %s", *new(V), name), func(t *testing.T) {
			sandbox := crates(t)
			if err := runRelease(t, sandbox, c.run); c.want == "" {
				contains(t, fmt.Sprint(err), "OVERLOADED", "items[*].Note")
				c.want = unchangedCrate
			} else {
				equal(t, err, nil)
			}
			equal(t, contentOf(t, sandbox), c.want)
		})
	}
}

func TestOlderCodeKeepsTheNewerFieldsOfEntriesOrWaits(t *testing.T) {
	olderCodeKeepsNewerFields(t, func(item *oldItem, n float64) { item.N = n })
	olderCodeKeepsNewerFields(t, func(item *itemWithExtra, n float64) { item.N = n })
}

func TestAWrongUseOfAMapFailsItsTurnAndChangesNothing(t *testing.T) {
	type turn = *parti.Turn[crate[newItem]]
	type items = *parti.Map[newItem]
	fill := func(count, noteBytes int) func(turn, items) {
		return func(t turn, m items) {
			for n := range count {
				m.Set(t, fmt.Sprint("k", n), &newItem{Note: strings.Repeat("x", noteBytes)})
			}
		}
	}
	for cause, run := range map[string]func(turn, items){
		`1 to 512 bytes without NUL, not ""`: func(t turn, m items) { m.Delete(t, "") },
		`not "éé`:                            func(t turn, m items) { m.Set(t, strings.Repeat("é", 257), &newItem{}) },
		`not "a\x00"`:                        func(t turn, m items) { panic(of(m.Page(t, parti.Range{After: "a\x00"})).err) },
		`not "\xff"`:                         func(t turn, m items) { panic(of(m.Get(t, "\xff")).err) },
		"1 to 1000, not 1001":                func(t turn, m items) { panic(of(m.Page(t, parti.Range{Limit: 1001})).err) },
		"is nil: use Delete":                 func(t turn, m items) { m.Set(t, "a", nil) },
		`Crate.items["a"].N is NaN`:          func(t turn, m items) { of(m.Get(t, "a")).value.N = math.NaN() },
		"the limit is 131072":                fill(1, 128<<10),
		"this call uses exceed 16777216":     fill(65_537, 0),
		"entries of a turn exceed":           fill(170, 100_000),
	} {
		sandbox := crates(t)
		contains(t, fmt.Sprint(runRelease(t, sandbox, run)), "HANDLER_FAILED", cause)
		equal(t, contentOf(t, sandbox), unchangedCrate)
	}
}

func TestASharedMethodCannotEditAValueAndCodeWithoutTheMapWaits(t *testing.T) {
	sandbox, kind := crates(t), parti.NewKind[stateless]("Crate")
	items := parti.NewMap[oldItem](kind, "items")
	edit := parti.NewShared(kind, "edit", func(s *parti.Shared[stateless], by float64) (none, error) {
		of(items.Get(s, "a")).value.N += by
		return none{}, nil
	})
	sandbox.Restart(kind)
	of(edit.Call(t.Context(), sandbox, "k", 0)).ok(t)
	of(edit.Call(t.Context(), sandbox, "k", 1)).fails(t, `shared and changed Crate.items["a"]`)

	without := parti.NewKind[stateless]("Crate")
	run := parti.NewTurn(without, "run", func(*parti.Turn[stateless], none) (none, error) { return none{}, nil })
	sandbox.Restart(without)
	of(run.Call(t.Context(), sandbox, "other", none{})).ok(t)
	of(run.Call(t.Context(), sandbox, "k", none{})).fails(t, "OVERLOADED", "the map Crate.items")
	parti.NewLog[int](without, "items")
	of(run.Call(t.Context(), sandbox, "k", none{})).fails(t, "is now a log")
}

func TestAMapNeedsANameOfItsOwn(t *testing.T) {
	for _, name := range []string{"Last", "lines", "items", "a.b"} {
		kind := parti.NewKind[crate[int]]("Crate")
		parti.NewLog[int](kind, "lines")
		parti.NewMap[int](kind, "items")
		func() {
			defer func() { contains(t, fmt.Sprint(recover()), "the map", name) }()
			parti.NewMap[int](kind, name)
		}()
	}
}
