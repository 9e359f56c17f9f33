package parti

// This file finds the saved fields that a turn drops by replacing their struct. The host knows the
// defaults of other releases, so it decides whether those fields hold anything.

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// replacement has the loaded structs whose unknown fields a turn may lose.
type replacement []*record

// refusal returns the answer to a turn whose own answer is done.
func (lost replacement) refusal(in *invocation, done answer) answer {
	first, what, remedy := lost[0], "changes or replaces", "embed parti.Extra in that struct"
	if shapeOf(first.Type).extra != nil {
		what, remedy = "replaces", "edit or assign the original"
	}
	const format = "%s: the turn is not saved, because it %s the struct with state%s.%s, which this code " +
		"does not declare: deploy code that declares the field, or %s"
	why := fmt.Sprintf(format, in.title(), what, first.field, slices.Min(slices.Collect(maps.Keys(first.unknown))), remedy)
	drops := map[string][]fields{}
	for _, old := range lost {
		place := strings.TrimPrefix(strings.ReplaceAll(old.field, "[*]", ""), ".")
		drops[place] = append(drops[place], old.unknown)
	}
	if in.mode == modeStream { // its readers have seen chunks, so it must not run again unasked
		return answer{Failed: why, Drops: drops, Instead: &done}
	}
	return answer{Busy: why, Drops: drops, Instead: &done}
}

// replaced returns the loaded structs whose unknown fields the turn may lose, or nil. They count as
// lost if the struct is gone and the turn may have copied it to a new struct of its type or to a log.
// A struct that was only deleted loses nothing.
func replaced(before, after []*record, appends bool) (lost replacement) {
	type group struct {
		reflect.Type
		Extra
	}
	growth, made := map[group]int{}, map[reflect.Type]bool{}
	for _, old := range before {
		growth[group{old.Type, old.extra}]--
	}
	for _, now := range after {
		growth[group{now.Type, now.extra}]++
		made[now.Type] = made[now.Type] || now.match == nil && now.extra == Extra{}
	}
	for _, old := range before {
		isLost := old.match == nil && (made[old.Type] || appends)
		if shapeOf(old.Type).extra != nil {
			isLost = growth[group{old.Type, old.extra}] < 0 && (made[old.Type] || growth[group{old.Type, Extra{}}] > 0)
		}
		if isLost && len(old.unknown) > 0 {
			lost = append(lost, old)
		}
	}
	// Without Extra, an edited struct may look like another that has moved, and take over its fields.
	doubtful := map[reflect.Type]bool{}
	for _, old := range lost {
		doubtful[old.Type] = shapeOf(old.Type).extra == nil
	}
	for _, old := range before {
		if doubtful[old.Type] && len(old.unknown) > 0 && old.match != nil && !isInPlace(old, old.match) {
			lost = append(lost, old)
		}
	}
	return lost
}

// isInPlace reports whether two structs have the same address, or the same way from the outermost.
func isInPlace(old, now *record) bool {
	if old == nil || now == nil {
		return old == now
	}
	return old.address != nil && old.address == now.address || old.place == now.place && isInPlace(old.parent, now.parent)
}
