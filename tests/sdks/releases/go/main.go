// Three releases of one application, each for the SDK of its time: see ../test_releases.py. A build
// has this file, one that defines Item, and from 0.4 on journal.go.
package main

import (
	"log"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	none = parti.None
	Base struct {
		ID    int `json:"id"`
		N     int `json:"n"`
		Phase any `json:"phase"`
	}
	Desk struct {
		Items []Item `json:"items"`
	}
)

var kinds []parti.AnyKind

func main() {
	desk := parti.NewKind[Desk]("Desk")
	parti.NewTurn(desk, "add", func(t *parti.Turn[Desk], item Item) (none, error) {
		t.State.Items = append(t.State.Items, item)
		return none{}, nil
	})
	parti.NewTurn(desk, "count", func(t *parti.Turn[Desk], _ none) (none, error) {
		for index := range t.State.Items {
			t.State.Items[index].N++
		}
		return none{}, nil
	})
	parti.NewTurn(desk, "drop", func(t *parti.Turn[Desk], _ none) (none, error) {
		t.State.Items = t.State.Items[1:]
		return none{}, nil
	})
	parti.NewShared(desk, "read", func(s *parti.Shared[Desk], _ none) ([]Item, error) { return s.State.Items, nil })
	log.Fatal(parti.Serve(append(kinds, desk)...))
}
