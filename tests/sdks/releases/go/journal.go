package main

import "github.com/parti-dev/parti/sdk/go/parti"

func init() {
	journal := parti.NewKind[struct{}]("Journal")
	items := parti.NewLog[Item](journal, "items")
	parti.NewTurn(journal, "add", func(t *parti.Turn[struct{}], item Item) ([]Item, error) {
		items.Append(t, item)
		return items.Read(t, 0, -1)
	})
	kinds = append(kinds, journal)
}
