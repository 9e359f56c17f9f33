// Passes values of generated types through a sandbox, and prints a line for each journey: "equal",
// "refused" or what went wrong. ../go_types.py writes cases.go.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"
	_ "time/tzdata"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	none  = parti.None
	Visit struct {
		time.Time
		Guest string
	}
	Token   string
	Lower   string
	Colour  int
	Cents   struct{ amount int }
	Seconds struct{ At time.Time }
)

func (Token) MarshalJSON() ([]byte, error)      { return []byte(`"***"`), nil }
func (Colour) MarshalText() ([]byte, error)     { return []byte("red"), nil }
func (c Cents) MarshalJSON() ([]byte, error)    { return json.Marshal(c.amount) }
func (c *Cents) UnmarshalJSON(b []byte) error   { return json.Unmarshal(b, &c.amount) }
func (s Seconds) MarshalJSON() ([]byte, error)  { return json.Marshal(s.At.Truncate(time.Second)) }
func (s *Seconds) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &s.At) }
func (l *Lower) UnmarshalText(b []byte) error {
	*l = Lower(strings.ToLower(string(b)))
	return nil
}

var (
	now       = time.Unix(1_800_000_000, 1).UTC()
	india     = time.FixedZone("", 19800)
	berlin, _ = time.LoadLocation("Europe/Berlin")
	third     = new(big.Float).SetPrec(200).Quo(big.NewFloat(1), big.NewFloat(3))
)

// describe writes out all that a program can observe of a value, without the SDK's help. Only an
// empty collection that omitempty drops counts as nil.
func describe(v reflect.Value) string {
	if v.CanInterface() {
		switch value := v.Interface().(type) {
		case time.Time:
			return value.Format(time.RFC3339Nano) + value.AddDate(0, 6, 0).Format(" -0700")
		case *big.Int, netip.Addr:
			return fmt.Sprint(value)
		case *big.Float:
			return value.Text('p', 0)
		}
	}
	var parts []string
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return "nil"
		}
		return v.Elem().Type().String() + "(" + describe(v.Elem()) + ")"
	case reflect.Struct:
		for index := range v.NumField() {
			part := describe(v.Field(index))
			if part == "{}" && strings.Contains(string(v.Type().Field(index).Tag), "omitempty") {
				part = "nil"
			}
			parts = append(parts, v.Type().Field(index).Name+":"+part)
		}
	case reflect.Map:
		for key, part := range v.Seq2() {
			parts = append(parts, describe(key)+":"+describe(part))
		}
		slices.Sort(parts)
	case reflect.Slice, reflect.Array:
		for index := range v.Len() {
			parts = append(parts, describe(v.Index(index)))
		}
	default:
		return fmt.Sprintf("%#v", v)
	}
	if (v.Kind() == reflect.Map || v.Kind() == reflect.Slice) && v.IsNil() {
		return "nil"
	}
	return "{" + strings.Join(parts, " ") + "}"
}

func report(place string, want, got any, err error, suspects []string) {
	names := func(field string) bool { return strings.Contains(err.Error(), field) }
	before, after := describe(reflect.ValueOf(want)), ""
	if err == nil {
		after = describe(reflect.ValueOf(got))
	}
	switch {
	case err != nil && slices.ContainsFunc(suspects, names):
		fmt.Println("refused")
	case err != nil:
		fmt.Printf("%T as %s: wrong error: %v\n", want, place, err)
	case before != after:
		fmt.Printf("%T as %s: %s became %s\n", want, place, before, after)
	default:
		fmt.Println("equal")
	}
}

// try passes a value as state, as an argument, and perhaps as a result.
func try[T any](value T, asResult bool, suspects ...string) {
	var got T
	kind := parti.NewKind[T]("Kind")
	take := parti.NewShared(kind, "take", func(_ *parti.Shared[T], arg T) (none, error) {
		got = arg
		return none{}, nil
	})
	turn := parti.NewTurn(kind, "turn", func(t *parti.Turn[T], step string) (none, error) {
		if got = t.State; step == "put" {
			t.State = value
		}
		return none{}, nil
	})
	read := parti.NewShared(kind, "read", func(_ *parti.Shared[T], _ none) (T, error) { return value, nil })
	ctx, sandbox := context.Background(), parti.NewSandbox(kind)
	_, err := turn.Call(ctx, sandbox, "state", "put")
	if err == nil {
		if _, err = turn.Call(ctx, sandbox, "state", "get"); err != nil {
			fmt.Printf("%T was saved, and cannot be read: %v\n", value, err)
		}
	}
	report("state", value, got, err, suspects)
	_, err = take.Call(ctx, sandbox, "argument", value)
	report("argument", value, got, err, suspects)
	if asResult {
		got, err = read.Call(ctx, sandbox, "result", none{})
		report("result", value, got, err, suspects)
	}
}

func main() { tryAll() }
