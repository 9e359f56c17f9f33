package worker

import (
	"fmt"
	"testing"
	"time"
)

func TestAnItemFailsFromItsThirdFailureUntilAnAttemptLasts(t *testing.T) {
	items := failingItems{until: map[string]time.Time{}}
	for number := range itemsNamedMax + 2 {
		items.note(fmt.Sprint(number), itemFailuresReported, time.Hour)
	}
	items.note("twice", itemFailuresReported-1, time.Hour)
	items.forget("0")
	found := items.at(time.Now().Add(time.Hour))
	if found.Count != itemsNamedMax+1 || len(found.NameHashes) != itemsNamedMax {
		t.Fatalf("%d items are counted and %d named", found.Count, len(found.NameHashes))
	}
	if later := items.at(time.Now().Add(time.Hour + itemAttempt + time.Second)); later.Count != 0 {
		t.Fatalf("%d items are still counted", later.Count)
	}
}
