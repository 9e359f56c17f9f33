package parti

// This file finds the struct of a loaded state that a struct of the changed state stands for. Editing
// a struct and overwriting it leave the same memory, so a changed struct is recognized only by its
// address. Extra needs no match.

import (
	"reflect"
	"slices"
	"strings"
)

// value is what equal structs have in common.
type value struct {
	reflect.Type
	known string
}

// slot is a place inside a struct of the loaded state.
type slot struct {
	parent *record
	place  string
}

func (r *record) value() value { return value{r.Type, r.known} }

// list returns the outermost list in the parent that contains the struct, or false if there is none.
func (r *record) list(parent *record) (slot, bool) {
	path, _, found := strings.Cut(r.place, "[")
	return slot{parent, path}, found
}

func pair(old, now *record) { old.match, now.match = now, old }

type matcher struct {
	bySlot           map[slot]*record
	oldAlike, nowAll map[value][]*record // the structs before and after the turn
	lengths          map[slot]int        // of the lists before the turn, in structs
}

// matchRecords pairs the structs before and after a turn: by address, and then by equality. It goes
// from the outside in, because a struct inside one that has no match may be new, however equal it is.
func matchRecords(before, after []*record) {
	m := matcher{map[slot]*record{}, map[value][]*record{}, map[value][]*record{}, map[slot]int{}}
	byAddress, children := map[any]*record{}, map[*record][]*record{}
	for _, old := range before {
		m.bySlot[slot{old.parent, old.place}], byAddress[old.address] = old, old
		m.oldAlike[old.value()] = append(m.oldAlike[old.value()], old)
		if list, ok := old.list(old.parent); ok {
			m.lengths[list]++
		}
	}
	for _, now := range after {
		children[now.parent] = append(children[now.parent], now)
		m.nowAll[now.value()] = append(m.nowAll[now.value()], now)
		if old := byAddress[now.address]; old != nil && now.address != nil {
			pair(old, now)
		}
	}
	pair(before[0], after[0])
	for level := children[after[0]]; len(level) > 0; {
		m.matchLevel(level)
		var inner []*record
		for _, now := range level {
			inner = append(inner, children[now]...)
		}
		level = inner
	}
}

func (m *matcher) matchLevel(level []*record) {
	level = slices.DeleteFunc(slices.Clone(level), func(now *record) bool { return now.parent.match == nil })
	shifted := m.shiftedLists(level)
	atPlace := func(now *record) *record {
		list, _ := now.list(now.parent.match)
		if old := m.former(now); old != nil && old.match == nil && now.match == nil && !shifted[list] {
			return old
		}
		return nil
	}
	for _, now := range level {
		if old := atPlace(now); old != nil && old.known == now.known {
			pair(old, now)
		}
	}
	seen := map[value]bool{}
	for _, now := range level {
		if now.match == nil && !seen[now.value()] {
			seen[now.value()] = true
			m.matchEqual(now.value())
		}
	}
}

// former returns the struct that was at the same place before the turn, or nil.
func (m *matcher) former(now *record) *record {
	return m.bySlot[slot{now.parent.match, now.place}]
}

// shiftedLists returns the lists that have shrunk or in which an item has moved, so that an index
// says nothing about an item.
func (m *matcher) shiftedLists(level []*record) map[slot]bool {
	type item struct {
		slot
		value
	}
	lengths, vacated, arrived := map[slot]int{}, map[item]bool{}, []item{}
	for _, now := range level {
		if list, ok := now.list(now.parent.match); ok {
			lengths[list]++
			if old := m.former(now); old == nil || old.known != now.known {
				arrived = append(arrived, item{list, now.value()})
				if old != nil {
					vacated[item{list, old.value()}] = true
				}
			}
		}
	}
	shifted := map[slot]bool{}
	for list, length := range lengths {
		shifted[list] = length < m.lengths[list]
	}
	for _, each := range arrived {
		shifted[each.slot] = shifted[each.slot] || vacated[each]
	}
	return shifted
}

// matchEqual pairs the remaining structs with one value, wherever they are, unless the former ones
// differ in what this code does not know, or some of the present ones may be new.
func (m *matcher) matchEqual(v value) {
	olds, nows := unmatched(m.oldAlike[v]), unmatched(m.nowAll[v])
	isNew := func(now *record) bool { return now.parent.match == nil }
	if len(nows) <= len(olds) && !slices.ContainsFunc(nows, isNew) && !slices.ContainsFunc(olds, func(old *record) bool { return old.saved != olds[0].saved }) {
		for index, now := range nows {
			pair(olds[index], now)
		}
	}
}

func unmatched(records []*record) []*record {
	return slices.DeleteFunc(slices.Clone(records), func(r *record) bool { return r.match != nil })
}
