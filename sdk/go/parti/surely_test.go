package parti

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"testing"
	"time"
	_ "time/tzdata"
)

type (
	// shy is omitted although it holds data.
	shy      struct{ N int }
	shyCount int
	// shouting comes back in upper case, and oneWay not at all.
	shouting string
	oneWay   int
	Empty    struct{}
	Inner    struct{ N int }
	marked   struct {
		Extra
		At *time.Time
	}
	hidden struct {
		Cache int `json:"-"`
		At    time.Time
	}
	// awkward has each irregular struct in a list, so that it counts only where it occurs.
	awkward struct {
		Text     string
		Quoted   *string `json:",string"`
		Ratio    float64
		Small    float32
		Big      *int64
		Bytes    []byte
		At       time.Time
		Since    time.Time  `json:",omitzero"`
		Until    *time.Time `json:",omitzero"`
		Times    map[int]time.Time
		ByTime   map[time.Time]int
		Any      any
		Pointers []**int
		List     *[]int
		Next     *awkward `json:",omitempty"`
		Pair     [2]*Inner
		Number   []json.Number
		Raw      []json.RawMessage
		Marked   []marked
		Integer  *big.Int
		Address  []netip.Addr
		Shouting map[string]shouting
		OneWay   *map[oneWay]int
		Keys     []map[oneWay]int
		Shy      []struct {
			Value shyCount `json:",omitzero"`
		}
		ShyPointer []struct {
			Value *shy `json:",omitzero"`
		}
		Hidden []struct {
			Value hidden `json:",omitzero"`
		}
		Embedded []struct{ *Empty }
	}
)

func (shy) IsZero() bool                    { return true }
func (*shyCount) IsZero() bool              { return true }
func (oneWay) MarshalText() ([]byte, error) { return []byte("one"), nil }

func (s *shouting) UnmarshalText(text []byte) error {
	*s = shouting(bytes.ToUpper(text))
	return nil
}

// samples are the values of the types that fill does not build from parts.
func samples() map[reflect.Type][]any {
	berlin, err := time.LoadLocation("Europe/Berlin")
	must(err)
	at, all := time.Unix(1.8e9, 5), map[reflect.Type][]any{}
	for _, each := range []any{
		"", "null", "<é>", "\xff", 0, 7, int64(1e17), 0.5, 1e17, math.NaN(), float32(0.1), float32(1e20), byte(1),
		at, at.UTC(), at.In(berlin), at.In(time.FixedZone("", 3600)), at.In(time.FixedZone("", 61)),
		at.AddDate(9000, 0, 0), time.Time{}, time.Time{}.In(time.FixedZone("", 0)), time.Time{}.In(berlin),
		json.Number("1.0"), json.Number(""), json.RawMessage(" [1]"), *big.NewInt(5), netip.IPv6Loopback(),
		shouting("a"), shouting("A"), oneWay(1), shyCount(1), Extra{`{"x":1}`}, Extra{`{"at":1}`}, Extra{},
	} {
		all[reflect.TypeOf(each)] = append(all[reflect.TypeOf(each)], each)
	}
	all[reflect.TypeFor[any]()] = []any{
		"a", 1e17, 1, at, []any{}, []any(nil), map[string]any(nil), []any{nil, map[string]any{"a": true}}, []any{[]any(nil)},
	}
	return all
}

func fill(v reflect.Value, random *rand.Rand, samples map[reflect.Type][]any) {
	fresh := func(t reflect.Type) reflect.Value {
		part := reflect.New(t).Elem()
		if random.IntN(4) > 0 {
			fill(part, random, samples)
		}
		return part
	}
	switch t, known := v.Type(), samples[v.Type()]; {
	case known != nil:
		v.Set(reflect.ValueOf(known[random.IntN(len(known))]))
	case t.Kind() == reflect.Pointer:
		v.Set(fresh(t.Elem()).Addr())
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 0, 0))
		for range random.IntN(3) {
			v.Set(reflect.Append(v, fresh(t.Elem())))
		}
	case t.Kind() == reflect.Map:
		if v.Set(reflect.MakeMap(t)); random.IntN(3) > 0 {
			v.SetMapIndex(fresh(t.Key()), fresh(t.Elem()))
		}
	case t.Kind() == reflect.Array:
		v.Index(0).Set(fresh(t.Elem()))
	case t.NumField() > 0:
		for range 2 {
			fill(v.Field(random.IntN(t.NumField())), random, samples)
		}
	}
}

// encodePlainly encodes a value without any shortcut: it always reads it back, and a state twice.
func encodePlainly(state *awkward, use purpose) (json.RawMessage, error) {
	v := reflect.ValueOf(state).Elem()
	if loss := checkValue(v, use, 0); loss != nil {
		return nil, loss.in("state")
	}
	data, err := marshal(state)
	if err != nil {
		return nil, readBack(v, use).in("state").or(err)
	}
	data = withExponents(v, data)
	if err = compareDecoded(v, data, reflect.New(v.Type()), use).in("state").or(nil); err != nil || use != saved {
		return data, err
	}
	data, _ = withUnknown(state, data, nil, false)
	if _, _, err = decodeState[awkward](data, []byte("{}"), true); err != nil {
		err = fmt.Errorf("the state could not be read again: %w", err)
	}
	return data, err
}

func TestShortcutsChangeNeitherTheBytesNorTheVerdict(t *testing.T) {
	kind, samples, counts := NewKind[awkward]("A"), samples(), map[string]int{}
	for seed := range uint64(6000) {
		var state awkward
		fill(reflect.ValueOf(&state).Elem(), rand.New(rand.NewPCG(seed, 0)), samples)
		use := purpose(seed % 3)
		got, err := encode(&state, "state", use)
		if use == saved {
			got, _, err = encodeState(&state, stored{}, kind, false)
		}
		want, refusal := encodePlainly(&state, use)
		if fmt.Sprint(err) != fmt.Sprint(refusal) || err == nil && !bytes.Equal(got, want) {
			t.Fatalf("seed %d: got %s, %v; want %s, %v", seed, got, err, want, refusal)
		}
		if err != nil {
			counts["refused"]++
		} else {
			counts[fmt.Sprint("sure: ", surelyKept(reflect.ValueOf(&state).Elem(), use))]++
		}
	}
	if min(counts["refused"], counts["sure: true"], counts["sure: false"]) < 300 {
		t.Fatalf("the generator is one-sided: %v", counts)
	}
}
