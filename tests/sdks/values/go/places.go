package main

// The further places of a value: a tell, a reminder, a chunk, a log, a default and a raised version.

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/parti-dev/parti/sdk/go/parti"
)

// addPlaces adds the methods and kinds of these places, and returns the stream.
func addPlaces[T any](name string, kind *parti.Kind[State[T]], want []T) *parti.Stream[none, Box[T]] {
	receive := parti.NewTurn(kind, "receive", func(t *parti.Turn[State[T]], box Box[T]) (string, error) {
		if t.State.Turns = 1; verdict(box.Payload, want) != "equal" {
			t.State.Turns = 2
		}
		return "", nil
	})
	parti.NewTurn(kind, "tell_itself", func(t *parti.Turn[State[T]], _ none) (none, error) {
		receive.Tell(t, t.Key, Box[T]{want[0]})
		return none{}, nil
	})
	parti.NewTurn(kind, "remind_itself", func(t *parti.Turn[State[T]], _ none) (none, error) {
		receive.Remind(t, Box[T]{want[0]}, parti.Schedule{})
		return none{}, nil
	})
	parti.NewShared(kind, "arrived", func(s *parti.Shared[State[T]], _ none) (int, error) { return s.State.Turns, nil })
	addLogged(name, want)
	addDefault(name, want)
	if raised := withPayload(name+"Raised", want); os.Args[1] == "new" && want == nil {
		raised.WithVersion(2, nil) // json.Unmarshal would round what T cannot hold
	} else if os.Args[1] == "new" {
		raised.WithVersion(2, func(saved json.RawMessage, _ int) (state State[T], err error) {
			err = json.Unmarshal(saved, &state)
			return state, err
		})
	}
	return parti.NewStream(kind, "pour", func(t *parti.Turn[State[T]], _ none, send func(Box[T]) error) error {
		t.DeleteState()
		return send(Box[T]{want[0]})
	})
}

func addLogged[T any](name string, want []T) {
	kind := parti.NewKind[WithoutPayload](name + "Logged")
	entries := parti.NewLog[Box[T]](kind, "entries")
	kinds = append(kinds, kind)
	parti.NewTurn(kind, "put", func(t *parti.Turn[WithoutPayload], _ none) (none, error) {
		entries.Append(t, Box[T]{want[0]})
		return none{}, nil
	})
	parti.NewTurn(kind, "check", func(t *parti.Turn[WithoutPayload], _ none) (string, error) {
		read, err := entries.Read(t, 0, 1)
		if err != nil {
			return "", err
		}
		return verdict(read[0].Payload, want), nil
	})
}

// addDefault adds a kind whose default is the value, or which reports why that is refused.
func addDefault[T any](name string, want []T) {
	kind, refusal := parti.NewKind[State[T]](name+"Default"), any(nil)
	kinds = append(kinds, kind)
	parti.NewTurn(kind, "check", func(t *parti.Turn[State[T]], _ none) (string, error) {
		if refusal != nil {
			return fmt.Sprint("failed: ", refusal), nil
		}
		return verdict(t.State.Payload, want), nil
	})
	defer func() { refusal = recover() }()
	kind.WithDefaults(State[T]{Payload: want[0]})
}
