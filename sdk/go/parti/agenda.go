package parti

// This file keeps the reminders and tells that a sandbox has saved.

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	retryDoublings = 9
	cronMissedMax  = 1000
)

// due is a saved reminder or tell.
type due struct {
	tell
	order    int
	at       time.Time // retries do not change it, so a period does not drift
	retryAt  time.Time
	failures int
	running  bool
	every    time.Duration
	cron     *cron
	name     dueName
	nonce    string // random; together with at, it identifies a turn across its attempts
	headers  map[string]string
	before   *due // the last tell from the same sender to the same receiver
}

func (row *due) next() time.Time {
	return slices.MaxFunc([]time.Time{row.at, row.retryAt}, time.Time.Compare)
}

// dueName identifies a reminder by its entity and name, or a tell by its number.
type dueName struct {
	entity   entityID
	reminder string
	tell     int
}

type entityID struct{ kind, key string }

func (e entityID) receives(t tell) bool { return t.Kind == e.kind && t.Key == e.key }

type agenda struct {
	rows  map[dueName]*due
	last  map[[2]entityID]*due // the newest tell by sender and receiver
	added int
}

// has reports whether a row has been neither finished, replaced nor cancelled.
func (a *agenda) has(row *due) bool { return row != nil && a.rows[row.name] == row }

// mayRun reports whether a row still exists, and no earlier tell between its entities does.
func (a *agenda) mayRun(row *due) bool { return a.has(row) && !a.has(row.before) }

// apply saves the reminders and tells of a turn, or none if a reminder is invalid.
func (a *agenda) apply(of entityID, done answer, trace map[string]string, now time.Time) (err error) {
	var rows []*due
	set := map[dueName]*due{}
	for _, r := range done.Reminders {
		row := &due{tell: tell{of.kind, r.Method, of.key, r.Args}, name: dueName{of, cmp.Or(r.Name, r.Method), 0},
			at: time.UnixMilli(r.AtMs), every: time.Duration(r.EveryMs) * time.Millisecond}
		if r.Cron != "" {
			if row.cron, err = parseCron(r.Cron, r.Timezone, now); err != nil {
				return err
			}
			row.at = row.cron.next(now)
		}
		old := set[row.name]
		if old == nil && !done.Erased {
			old = a.rows[row.name]
		}
		if r.Name == "" && old != nil && old.Method != "" && !old.running && (old.Method != r.Method || string(old.Args) != string(r.Args)) {
			const remedy = "give each its own name, or cancel the first to replace it"
			return fmt.Errorf("the reminder %s.%s is already set with other arguments: %s", of.kind, r.Method, remedy)
		}
		rows, set[row.name] = append(rows, row), row
	}
	for index, t := range done.Tells {
		rows = append(rows, &due{tell: t, at: now, headers: trace, name: dueName{tell: a.added + index + 1}})
	}
	if done.Erased {
		maps.DeleteFunc(a.rows, func(_ dueName, row *due) bool { return of.receives(row.tell) })
	}
	for _, row := range rows {
		a.added++
		row.order, row.nonce, a.rows[row.name] = a.added, rand.Text(), row
		if row.Method == "" {
			delete(a.rows, row.name)
		} else if row.name.tell > 0 {
			lane := [2]entityID{of, {row.Kind, row.Key}}
			row.before = a.last[lane]
			a.last = with(a.last, lane, row)
		}
	}
	return nil
}

// dueAt returns the rows that are due, oldest first, except the tells behind one that is not.
func (a *agenda) dueAt(now time.Time) (rows []*due) {
	for _, row := range a.rows {
		if !row.next().After(now) {
			rows = append(rows, row)
		}
	}
	slices.SortFunc(rows, func(x, y *due) int { return cmp.Or(x.at.Compare(y.at), x.order-y.order) })
	ready := map[*due]bool{}
	return slices.DeleteFunc(rows, func(row *due) bool {
		ready[row] = a.mayRun(row) || ready[row.before]
		return !ready[row]
	})
}

// nextStop returns when the next one-time reminder, tell or retry is due, from now until end.
func (a *agenda) nextStop(now, end time.Time) time.Time {
	for _, row := range a.rows {
		at := slices.MaxFunc([]time.Time{now, row.next()}, time.Time.Compare)
		if (row.cron == nil && row.every == 0 || row.failures > 0) && a.mayRun(row) && at.Before(end) {
			end = at
		}
	}
	return end
}

// finish records a run of a row, unless its turn has replaced or cancelled the row.
func (a *agenda) finish(row *due, now time.Time, done answer) {
	switch _, next := row.tick(now); {
	case !a.has(row):
	case done.OK == nil:
		chosen := time.Duration(done.RetryAfterMs) * time.Millisecond
		row.retryAt = now.Add(cmp.Or(chosen, time.Second<<min(row.failures, retryDoublings)))
		row.failures++
	case next.IsZero():
		delete(a.rows, row.name)
	default:
		row.at, row.failures = next, 0
	}
}

// tick returns how many runs were missed until now, and the time of the next one if there is one.
func (row *due) tick(now time.Time) (missed int, next time.Time) {
	if row.cron != nil {
		for at := row.cron.next(row.at); !at.After(now) && missed < cronMissedMax; at = row.cron.next(at) {
			missed++
		}
		return missed, row.cron.next(now)
	}
	if row.every > 0 {
		missed = int(now.Sub(row.at) / row.every)
		next = row.at.Add(time.Duration(missed+1) * row.every)
	}
	return missed, next
}
