// A shop of two entities: articles count their stock, and customers their purchases.
package main

import (
	"log"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type Tally struct {
	Count int `json:"count"`
}

var article = parti.NewKind[Tally]("Article")
var customer = parti.NewKind[Tally]("Customer")
var _ = parti.NewTurn(article, "sell", func(t *parti.Turn[Tally], buyer string) (int, error) {
	if t.State.Count == 0 {
		return 0, parti.NewEntityError("SoldOut", t.Key)
	}
	thank.Tell(t, buyer, 1)
	return add(t, -1)
})
var _ = parti.NewTurn(article, "reorder", func(t *parti.Turn[Tally], seconds int) (parti.None, error) {
	restock.Remind(t, 3, parti.Schedule{After: time.Duration(seconds) * time.Second})
	return parti.None{}, nil
})
var restock = parti.NewTurn(article, "restock", add)
var thank = parti.NewTurn(customer, "thank", add)
var _, _ = parti.NewShared(article, "pieces", pieces), parti.NewShared(customer, "pieces", pieces)

func add(t *parti.Turn[Tally], n int) (int, error) {
	t.State.Count += n
	return t.State.Count, nil
}

func pieces(s *parti.Shared[Tally], _ parti.None) (int, error) { return s.State.Count, nil }

func main() { log.Fatal(parti.Serve(article, customer)) }
