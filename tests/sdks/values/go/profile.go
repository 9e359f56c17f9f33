package main

// The two versions of a kind whose fields are added and removed.

import "github.com/parti-dev/parti/sdk/go/parti"

type OldItem struct {
	ID   int    `json:"id"`
	Note string `json:"note"`
}

type OldProfile struct {
	Credit int `json:"credit"`
	Bought int `json:"bought"`
	Terms  struct {
		Days int `json:"days"`
	} `json:"terms"`
	Card struct {
		Tier   int `json:"tier"`
		Rebate int `json:"rebate"`
	} `json:"card"`
	Items []OldItem `json:"items"`
}

type NewTerms struct {
	Days int `json:"days"`
	Fee  int `json:"fee"`
}

type NewCard struct {
	parti.Extra
	Tier int `json:"tier"`
}

type NewProfile struct {
	Terms NewTerms `json:"terms"`
	Card  NewCard  `json:"card"`
	Items []struct {
		ID int `json:"id"`
	} `json:"items"`
}

func profile(old bool) parti.AnyKind {
	if !old {
		kind := parti.NewKind[NewProfile]("Profile").WithDefaults(NewProfile{Terms: NewTerms{1, 5}})
		parti.NewTurn(kind, "edit", func(t *parti.Turn[NewProfile], _ none) ([]int, error) {
			s := t.State
			s.Card.Tier++
			t.State = NewProfile{NewTerms{s.Terms.Days + 1, s.Terms.Fee}, s.Card, s.Items[1:]}
			return []int{t.State.Terms.Days, s.Terms.Fee}, nil
		})
		return kind
	}
	kind := parti.NewKind[OldProfile]("Profile")
	parti.NewTurn(kind, "fill", func(t *parti.Turn[OldProfile], _ none) (none, error) {
		t.State = OldProfile{Credit: 500, Bought: 100, Items: []OldItem{{1, "a"}, {2, "b"}}}
		t.State.Terms.Days, t.State.Card.Tier, t.State.Card.Rebate = 2, 1, 7
		return none{}, nil
	})
	parti.NewTurn(kind, "read", func(t *parti.Turn[OldProfile], _ none) (OldProfile, error) { return t.State, nil })
	return kind
}
