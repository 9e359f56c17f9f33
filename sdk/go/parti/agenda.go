package parti

// This file keeps the reminders and tells that a sandbox has saved.

import (
	"cmp"
	"crypto/rand"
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
	every    time.Duration
	cron     *cron
	name     dueName
	nonce    string // random; together with at, it identifies a turn across its attempts
	headers  map[string]string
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
	added int
}

// apply saves the reminders and tells of a turn, or none if a schedule is invalid.
func (a *agenda) apply(of entityID, done answer, trace map[string]string, now time.Time) (err error) {
	var rows []*due
	for _, r := range done.Reminders {
		row := &due{tell: tell{of.kind, r.Method, of.key, r.Args}, name: dueName{of, r.Name, 0},
			at: time.UnixMilli(r.AtMs), every: time.Duration(r.EveryMs) * time.Millisecond}
		if r.Cron != "" {
			if row.cron, err = parseCron(r.Cron, r.Timezone, now); err != nil {
				return err
			}
			row.at = row.cron.next(now)
		}
		rows = append(rows, row)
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
		}
	}
	return nil
}

// dueAt returns the rows that are due, oldest first.
func (a *agenda) dueAt(now time.Time) (rows []*due) {
	for _, row := range a.rows {
		if !row.at.After(now) && !row.retryAt.After(now) {
			rows = append(rows, row)
		}
	}
	slices.SortFunc(rows, func(x, y *due) int { return cmp.Or(x.at.Compare(y.at), x.order-y.order) })
	return rows
}

// nextStop returns when the next reminder or tell that does not repeat is due, from now until end.
func (a *agenda) nextStop(now, end time.Time) time.Time {
	for _, row := range a.rows {
		at := slices.MaxFunc([]time.Time{now, row.at, row.retryAt}, time.Time.Compare)
		if row.cron == nil && row.every == 0 && at.Before(end) {
			end = at
		}
	}
	return end
}

// finish records a run of a row, unless its turn has replaced or cancelled the row.
func (a *agenda) finish(row *due, now time.Time, failed bool) {
	switch _, next := row.tick(now); {
	case a.rows[row.name] != row:
	case failed:
		row.retryAt = now.Add(time.Second << min(row.failures, retryDoublings))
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
