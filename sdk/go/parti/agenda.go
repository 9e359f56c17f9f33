package parti

// This file keeps the reminders and tells that a sandbox has saved.

import (
	"bytes"
	"cmp"
	"container/heap"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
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
	schedule string // the method of a reminder, with its period or cron schedule
	revises  *due   // until it is saved: the reminder that keeps its time and gets these arguments
	name     dueName
	nonce    string // random; together with at, it identifies a turn across its attempts
	headers  map[string]string
	before   *due      // the last tell from the same sender to the same receiver
	after    *due      // the next one
	queue    *dueQueue // the one that has it, or nil
	index    int       // in queue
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
	of    map[entityID]map[*due]bool // the rows that each entity runs
	// The rows that may run: those at whose time the clock stops, and the periodic ones.
	stops, ticks dueQueue
}

// dueQueue is a heap of rows by their next time.
type dueQueue []*due

func (q dueQueue) Len() int           { return len(q) }
func (q dueQueue) Less(i, j int) bool { return q[i].next().Before(q[j].next()) }

func (q dueQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *dueQueue) Push(item any) {
	row := item.(*due)
	row.queue, row.index, *q = q, len(*q), append(*q, row)
}

func (q *dueQueue) Pop() any {
	row := (*q)[len(*q)-1]
	row.queue, *q = nil, (*q)[:len(*q)-1]
	return row
}

// appendDue appends the rows that are due in the part of the heap below an index.
func (q dueQueue) appendDue(rows []*due, index int, now time.Time) []*due {
	if index >= len(q) || q[index].next().After(now) {
		return rows
	}
	return q.appendDue(q.appendDue(append(rows, q[index]), 2*index+1, now), 2*index+2, now)
}

// schedule moves a row that has changed to its place in the queues, or out of them.
func (a *agenda) schedule(row *due) {
	if row.queue != nil {
		heap.Remove(row.queue, row.index)
	}
	switch {
	case !a.mayRun(row):
	case row.cron == nil && row.every == 0 || row.failures > 0:
		heap.Push(&a.stops, row)
	default:
		heap.Push(&a.ticks, row)
	}
}

func (a *agenda) remove(row *due) {
	delete(a.rows, row.name)
	delete(a.of[entityID{row.Kind, row.Key}], row)
	if a.schedule(row); row.after != nil {
		a.schedule(row.after)
	}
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
		row.schedule = fmt.Sprintf("%q %d %q %q", r.Method, r.EveryMs, strings.Fields(r.Cron), r.Timezone)
		if r.AtMs == 0 {
			row.at = now.Add(row.every)
		}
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
		if r.Name == "" && old != nil && old.Method != "" && !old.running && (old.Method != r.Method || !sameJSON(old.Args, r.Args)) {
			const remedy = "give each its own name, or cancel the first to replace it"
			return fmt.Errorf("the reminder %s.%s is already set with other arguments: %s", of.kind, r.Method, remedy)
		}
		if r.AtMs == 0 && r.Method != "" && old != nil && old.schedule == row.schedule {
			row.revises = cmp.Or(old.revises, old)
		}
		rows, set[row.name] = append(rows, row), row
	}
	for index, t := range done.Tells {
		rows = append(rows, &due{tell: t, at: now, headers: trace, name: dueName{tell: a.added + index + 1}})
	}
	if done.Erased {
		for row := range a.of[of] {
			a.remove(row)
		}
	}
	for _, row := range rows {
		a.added++
		if row.revises != nil {
			row.revises.Args = row.Args
			continue
		}
		if old := a.rows[row.name]; old != nil {
			a.remove(old)
		}
		if row.Method == "" {
			continue
		}
		receiver := entityID{row.Kind, row.Key}
		row.order, row.nonce, a.rows[row.name] = a.added, rand.Text(), row
		a.of = with(a.of, receiver, with(a.of[receiver], row, true))
		if sequence := [2]entityID{of, receiver}; row.name.tell > 0 {
			if row.before = a.last[sequence]; row.before != nil {
				row.before.after = row
			}
			a.last = with(a.last, sequence, row)
		}
		a.schedule(row)
	}
	return nil
}

// dueAt returns the rows that are due, oldest first, except the tells behind one that is not.
func (a *agenda) dueAt(now time.Time) (rows []*due) {
	rows = a.ticks.appendDue(a.stops.appendDue(nil, 0, now), 0, now)
	for index := 0; index < len(rows); index++ {
		row := rows[index]
		if a.has(row.after) && !row.after.next().After(now) && !row.after.at.Before(row.at) {
			rows = append(rows, row.after)
		}
	}
	slices.SortFunc(rows, func(x, y *due) int { return cmp.Or(x.at.Compare(y.at), x.order-y.order) })
	return rows
}

// nextStop returns when the next one-time reminder, tell or retry is due, from now until end.
func (a *agenda) nextStop(now, end time.Time) time.Time {
	if len(a.stops) > 0 {
		if at := slices.MaxFunc([]time.Time{now, a.stops[0].next()}, time.Time.Compare); at.Before(end) {
			return at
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
		a.remove(row)
	default:
		row.at, row.failures = next, 0
	}
	a.schedule(row)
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

// sameJSON reports whether two texts are equal, whatever the order of their keys, as in a cluster.
func sameJSON(one, other json.RawMessage) bool {
	decoded := func(data json.RawMessage) (value any) {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		if decoder.Decode(&value) != nil {
			return string(data)
		}
		return value
	}
	return reflect.DeepEqual(decoded(one), decoded(other))
}
