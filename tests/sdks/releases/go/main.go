// An application for the SDK of today and of the last release: see ../test_releases.py.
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
	Item struct {
		parti.Extra
		Base
		Home struct {
			parti.Extra
			City string `json:"city"`
			Zip  string `json:"zip"`
		} `json:"home"`
		Note string `json:"note"`
	}
	Desk struct {
		Items []Item `json:"items"`
	}
)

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
	journal := parti.NewKind[struct{}]("Journal")
	items := parti.NewLog[Item](journal, "items")
	parti.NewTurn(journal, "add", func(t *parti.Turn[struct{}], item Item) ([]Item, error) {
		items.Append(t, item)
		return items.Read(t, 0, -1)
	})
	log.Fatal(parti.Serve(journal, desk))
}
