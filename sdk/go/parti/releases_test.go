package parti_test

// Generated releases: old code edits what new code has saved, and new code reads the result. The
// truth is a state of the new structs with the same edits. PARTI_SEED is a seed or a range A-B.

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

// shop has a struct in each kind of place.
type shop[T any] struct {
	List    []T
	ByKey   map[int]T
	Last    T
	Pointer *T
}

type (
	plainOrder struct {
		ID   string
		N    int
		Home struct{ City string }
	}
	newOrder struct {
		ID   string
		N    int
		Home struct{ City, Zip string }
		Note string
	}
)

// edit makes one random change. Fresh constructs an item, and count edits one.
func edit[T any](s *shop[T], random *rand.Rand, fresh func() T, count func(*T)) {
	if len(s.List) == 0 {
		s.List = append(s.List, fresh())
	}
	at, key := random.IntN(len(s.List)), random.IntN(2)
	edits := []func(){
		func() { count(&s.List[at]) },
		func() { count(&s.Last) },
		func() { count(s.Pointer) },
		func() { value := s.ByKey[key]; count(&value); s.ByKey[key] = value },
		func() { s.List = append(s.List[1:], fresh()) },
		func() { s.List = append(s.List[:len(s.List)-1], fresh()) },
		func() { s.List = slices.Insert(s.List, at, fresh()) },
		func() { s.List = slices.Delete(s.List, at, at+1) },
		func() { slices.Reverse(s.List) },
		func() { s.ByKey[0], s.ByKey[1] = s.ByKey[1], s.ByKey[0] },
		func() { s.ByKey[key], s.List[at] = s.List[at], fresh() },
		func() { s.Last, s.List = s.List[at], slices.Delete(s.List, at, at+1) },
		func() { s.Last = fresh() },
		func() { value := fresh(); s.List, s.Pointer = append(s.List, *s.Pointer), &value },
	}
	edits[random.IntN(len(edits))]()
}

func (s shop[T]) all() []T {
	return append(slices.Clone(s.List), s.ByKey[0], s.ByKey[1], s.Last, *s.Pointer)
}

// release returns what new code reads after a turn of old code, and what it should read, or nothing if
// the turn waits. With alike, all orders have the same known fields; otherwise they share no value.
func release[Old any](t *testing.T, seed uint64, edits int, alike bool, count func(*Old)) (got, want []newOrder) {
	maker := func(next int) func() newOrder {
		return func() (o newOrder) {
			next++
			o.Note, o.Home.Zip = fmt.Sprint("note ", next), fmt.Sprint("zip ", next)
			if o.ID, o.Home.City = "a", "Oslo"; !alike {
				o.ID, o.Home.City = fmt.Sprint("id ", next), fmt.Sprint("city ", next)
			}
			return o
		}
	}
	asOld := func(o newOrder) (old Old) { return convert[Old](t, o) }
	first := maker(0)
	pointer := first()
	truth := shop[newOrder]{[]newOrder{first(), first(), first()}, map[int]newOrder{0: first(), 1: first()}, first(), &pointer}
	saved, _ := json.Marshal(truth)
	result := after(parti.NewKind[shop[Old]]("Gauge"), string(saved), func(s *shop[Old]) {
		own, same, made, twin := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 1)), maker(100), maker(100)
		for range edits {
			edit(s, own, func() Old { return asOld(made()) }, count)
			edit(&truth, same, func() newOrder { return convert[newOrder](t, asOld(twin())) }, func(o *newOrder) { o.N++ })
		}
	})
	if strings.Contains(result, `"busy"`) {
		return nil, nil
	}
	var state shop[newOrder]
	if json.Unmarshal([]byte(result), &state) != nil || state.Pointer == nil {
		t.Fatalf("PARTI_SEED=%d: the turn failed: %s", seed, result)
	}
	return state.all(), truth.all()
}

func convert[To any](t *testing.T, from any) (to To) {
	data, _ := json.Marshal(from)
	equal(t, json.Unmarshal(data, &to), nil)
	return to
}

func seeds(yield func(uint64) bool) {
	first, last := uint64(0), uint64(399)
	if count, _ := fmt.Sscanf(os.Getenv("PARTI_SEED"), "%d-%d", &first, &last); count == 1 {
		last = first
	}
	for seed := first; seed <= last && yield(seed); seed++ {
	}
}

func TestWithoutExtraATurnKeepsEachSavedFieldWithItsStructOrWaits(t *testing.T) {
	captureLog(t)
	saved := map[bool]int{}
	for seed := range seeds {
		got, want := release(t, seed, 1+int(seed%4), false, func(o *plainOrder) { o.N++ })
		if saved[got != nil]++; !slices.Equal(got, want) {
			t.Fatalf("PARTI_SEED=%d:\n got %+v\nwant %+v", seed, got, want)
		}
	}
	equal(t, len(saved) == 2 || os.Getenv("PARTI_SEED") != "", true)
}
