package parti

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// search applies the rules of an agenda to each of its rows.
func search(a *agenda, now, end time.Time) (rows []*due, stop time.Time) {
	byTime := func(x, y *due) int { return cmp.Or(x.at.Compare(y.at), x.order-y.order) }
	stop = end
	for _, row := range slices.SortedFunc(maps.Values(a.rows), byTime) {
		if !row.next().After(now) && (a.mayRun(row) || slices.Contains(rows, row.before)) {
			rows = append(rows, row)
		}
		at := slices.MaxFunc([]time.Time{now, row.next()}, time.Time.Compare)
		if (row.every == 0 || row.failures > 0) && a.mayRun(row) && at.Before(stop) {
			stop = at
		}
	}
	return rows, stop
}

func TestAnAgendaFindsTheRowsThatASearchFinds(t *testing.T) {
	for seed := range uint64(30) {
		below, a, now := rand.New(rand.NewPCG(seed, 0)).Int64N, agenda{rows: map[dueName]*due{}}, time.UnixMilli(1e6)
		for step := range 200 {
			now = now.Add(time.Duration(below(30)-5) * time.Millisecond)
			of, done := entityID{"A", fmt.Sprint(below(3))}, answer{Erased: below(15) == 0}
			for range below(3) {
				done.Tells = append(done.Tells, tell{Kind: "A", Method: "m", Key: fmt.Sprint(below(3))})
			}
			for range below(3) {
				r := reminder{Name: fmt.Sprint(below(8)), AtMs: now.UnixMilli() + 10*below(30), EveryMs: 50 * below(2)}
				r.Method = "m"[:min(1, below(5))]
				done.Reminders = append(done.Reminders, r)
			}
			earlier, end := a.added, now.Add(time.Second)
			must(a.apply(of, done, nil, now))
			for _, row := range a.rows {
				if done.Erased && of.receives(row.tell) && row.order <= earlier {
					t.Fatalf("seed %d, step %d: a row has survived an erasure", seed, step)
				}
			}
			rows, stop := search(&a, now, end)
			if !slices.Equal(a.dueAt(now), rows) || !a.nextStop(now, end).Equal(stop) {
				t.Fatalf("seed %d, step %d: the agenda differs from the search", seed, step)
			}
			for _, row := range rows {
				if a.mayRun(row) && below(5) > 0 {
					outcomes := []answer{{RetryAfterMs: 1 + below(60)}, {OK: []byte("1")}}
					a.finish(row, now, outcomes[min(1, below(4))])
				}
			}
		}
	}
}

func TestAPauseNamesTheErrorThatWrapsIt(t *testing.T) {
	for want, err := range map[string]error{
		"RetryAfter":              RetryAfter(time.Second),
		"expired: retry after 1s": fmt.Errorf("expired: %w", RetryAfter(time.Second)),
	} {
		if got := pauseText(err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
