// The table's program in Go: see ../python_app.py. The test writes table.go.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/big"
	"os"
	"reflect"
	"time"
	_ "time/tzdata"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	none  = parti.None
	Token string
	Point struct {
		X    int      `json:"x"`
		Tags []string `json:"tags"`
	}
	Box[T any] struct {
		Payload T `json:"payload"`
	}
	State[T any] struct {
		Turns   int `json:"turns"`
		Payload T   `json:"payload"`
	}
	WithoutPayload struct {
		Turns int `json:"turns"`
	}
)

func (Token) MarshalJSON() ([]byte, error) { return []byte(`"***"`), nil }

func integer(digits string) *big.Int {
	n, _ := new(big.Int).SetString(digits, 10)
	return n
}

func zone(name string) *time.Location {
	location, _ := time.LoadLocation(name)
	return location
}

var (
	kinds []parti.AnyKind
	calls = map[string]func(*parti.Client) map[string]string{}
)

// verdict compares a value with the row's. Times are equal if their instants and offsets are.
func verdict[T any](got T, want []T) string {
	show := func(value any) string {
		if moment, ok := value.(time.Time); ok {
			return moment.Format(time.RFC3339Nano)
		}
		return fmt.Sprintf("%#v", value)
	}
	if len(want) == 1 && (reflect.DeepEqual(got, want[0]) || show(got) == show(want[0])) {
		return "equal"
	}
	return fmt.Sprintf("changed to %+q", show(got))
}

// withPayload adds a kind whose state holds the value of a row.
func withPayload[T any](name string, want []T) *parti.Kind[State[T]] {
	kind := parti.NewKind[State[T]](name)
	kinds = append(kinds, kind)
	parti.NewTurn(kind, "put", func(t *parti.Turn[State[T]], _ none) (none, error) {
		t.State = State[T]{1, want[0]}
		return none{}, nil
	})
	parti.NewTurn(kind, "check", func(t *parti.Turn[State[T]], _ none) (string, error) {
		if t.State.Turns++; t.State.Turns == 1 {
			return "missing", nil
		}
		return verdict(t.State.Payload, want), nil
	})
	return kind
}

func withoutPayload(name string) {
	kind := parti.NewKind[WithoutPayload](name)
	kinds = append(kinds, kind)
	parti.NewTurn(kind, "check", func(t *parti.Turn[WithoutPayload], _ none) (string, error) {
		if t.State = (WithoutPayload{t.State.Turns + 1}); t.State.Turns == 1 {
			return "missing", nil
		}
		return "equal", nil
	})
}

// row adds the kinds and calls of a row of the table. It has no value if T cannot hold the row's.
func row[T any](name string, want ...T) {
	if os.Args[1] == "old" {
		withPayload(name+"Removed", want)
	} else {
		withoutPayload(name + "Removed")
	}
	kind := withPayload(name, want)
	pour := addPlaces(name, kind, want)
	take := parti.NewShared(kind, "take", func(_ *parti.Shared[State[T]], box Box[T]) (string, error) {
		return verdict(box.Payload, want), nil
	})
	give := parti.NewShared(kind, "give", func(*parti.Shared[State[T]], none) (Box[T], error) { return Box[T]{want[0]}, nil })
	throw := parti.NewShared(kind, "throw", func(*parti.Shared[State[T]], none) (none, error) {
		return none{}, parti.NewEntityError("Carrier", Box[T]{want[0]})
	})
	calls[name] = func(client *parti.Client) map[string]string {
		ctx, found := context.Background(), map[string]string{}
		if want != nil {
			found["argument"] = outcome(take.Call(ctx, client, "go", Box[T]{want[0]}))
		}
		box, err := give.Call(ctx, client, "go", none{})
		found["result"] = outcome(verdict(box.Payload, want), err)
		for box, err := range pour.Call(ctx, client, "go", none{}) {
			found["chunk"] = outcome(verdict(box.Payload, want), err)
		}
		_, err = throw.Call(ctx, client, "go", none{})
		found["error"] = outcome(verdictOfError(err, want))
		return found
	}
}

// verdictOfError converts the argument of an error to its type, as a caller would.
func verdictOfError[T any](err error, want []T) (string, error) {
	var raised *parti.EntityError
	if !errors.As(err, &raised) {
		return "no error", err
	}
	if want == nil {
		return "untyped", nil
	}
	var box Box[T]
	data, err := json.Marshal(raised.Args[0])
	err = errors.Join(err, json.Unmarshal(data, &box))
	return verdict(box.Payload, want), err
}

func outcome(verdict string, err error) string {
	if err != nil {
		return "failed: " + err.Error()
	}
	return verdict
}

func main() {
	addRows()
	if os.Args[1] != "call" {
		log.Fatal(parti.Serve(append(kinds, profile(os.Args[1] == "old"), diary(os.Args[1] == "old"))...))
	}
	client, err := parti.NewClient("")
	if err != nil {
		log.Fatal(err)
	}
	found := map[string]map[string]string{}
	for name, call := range calls {
		found[name] = call(client)
	}
	_ = json.NewEncoder(os.Stdout).Encode(found)
}
