package parti

// This file reads and writes the state of an entity, which other versions of the code also save.
// It works on JSON one level at a time, so that what it does not change keeps its exact text.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
)

const warningsMax = 4096

type fields = map[string]json.RawMessage

// stored is a saved state with data that this code does not know. Its zero value stands for a
// state without such data.
type stored struct {
	data    json.RawMessage // as it was saved
	known   json.RawMessage // as this code would save it
	unknown []string        // the paths of the unknown fields
}

// decodeState reads a saved state, in which missing fields get their defaults. With whole, it
// returns a *lossError for data that saving the state would lose.
func decodeState[S any](data, defaults json.RawMessage, whole bool) (S, stored, error) {
	var state, probe S
	if data != nil && json.Unmarshal(data, &probe) == nil && bytes.Equal(show(&probe), data) {
		return probe, stored{}, nil // the usual case: this code saved it
	}
	if data == nil {
		return state, stored{}, json.Unmarshal(defaults, &state)
	}
	if objectOf(data) == nil {
		return state, stored{}, errors.New("the saved state is not a JSON object")
	}
	reader := stateReader{whole: whole}
	known := reader.known(reflect.TypeFor[S](), data, defaults, "state")
	if err := reader.loss.or(decode(known, &state, "state", whole)); err != nil || reader.unknown == nil {
		return state, stored{}, err
	}
	return state, stored{data, withExponents(reflect.ValueOf(&state), show(&state)), reader.unknown}, nil
}

// encodeState returns the JSON of a state, with the unknown data of the state that was read.
func encodeState[S any](state *S, before stored, defaults json.RawMessage) (json.RawMessage, error) {
	t := reflect.TypeFor[S]()
	data, err := encode(state, "state", saved)
	if err == nil && before.data != nil {
		var loss *lossError
		data, loss = withUnknown(t, before.data, before.known, data)
		err = loss.in("state").or(nil)
	}
	if err == nil && !isPlain(t) {
		if _, _, err = decodeState[S](data, defaults, true); err != nil {
			err = fmt.Errorf("the state could not be read again: %w", err)
		}
	}
	return data, err
}

// objectOf returns the fields of a JSON object, or nil for any other value.
func objectOf(data json.RawMessage) (object fields) {
	_ = json.Unmarshal(data, &object)
	return object
}

// listOf returns the items of a JSON array, or nil for any other value.
func listOf(data json.RawMessage) (list []json.RawMessage) {
	_ = json.Unmarshal(data, &list)
	return list
}

// layout returns the type whose fields or elements a value of t has in JSON, or nil if it has none
// that could hide unknown fields. A type that encodes itself is checked by decode instead.
func layout(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if shape := shapeOf(t); shape.marshals || shape.pointerMarshals || t.Kind() != reflect.Struct && !hasElements(t) {
		return nil
	}
	return t
}

// stateReader removes the unknown fields from saved JSON, and adds the defaults of missing ones.
type stateReader struct {
	whole   bool
	unknown []string
	loss    *lossError
}

func (r *stateReader) known(t reflect.Type, data, defaults json.RawMessage, path string) json.RawMessage {
	if t = layout(t); t == nil {
		return data
	}
	if list := listOf(data); list != nil && t.Kind() != reflect.Struct {
		for index, item := range list {
			list[index] = r.known(t.Elem(), item, nil, path+"[*]")
		}
		return show(list)
	}
	object := objectOf(data)
	switch {
	case object == nil:
		return data
	case t.Kind() == reflect.Struct:
		r.knownFields(shapeOf(t), object, objectOf(defaults), path)
	default: // a map gets no defaults, because a missing key was deleted
		for key, item := range object {
			object[key] = r.known(t.Elem(), item, nil, path+"[*]")
		}
	}
	return show(object)
}

func (r *stateReader) knownFields(shape *shape, object, defaults fields, path string) {
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(object)), func(key string) bool { return shape.field(key) != nil })
	for _, f := range shape.fields {
		similar := slices.IndexFunc(others, func(key string) bool { return strings.EqualFold(key, f.key) })
		switch {
		case object[f.key] != nil:
			object[f.key] = r.known(f.Type, object[f.key], defaults[f.key], path+"."+f.key)
		case similar >= 0: // encoding/json reads it, but would save it under another name
			if r.whole {
				remedy := fmt.Sprintf("differs from the field %s in case: add a json tag", f.key)
				r.loss = cmp.Or(r.loss, &lossError{path + "." + others[similar], remedy})
			}
			others = slices.Delete(others, similar, similar+1)
		case defaults[f.key] != nil && !f.omittable:
			object[f.key] = defaults[f.key]
		}
	}
	for _, key := range others {
		delete(object, key)
		if !slices.Contains(r.unknown, path+"."+key) {
			r.unknown = append(r.unknown, path+"."+key)
		}
	}
}

func hasUnknown(t reflect.Type, data json.RawMessage) bool {
	var reader stateReader
	reader.known(t, data, nil, "")
	return reader.unknown != nil
}

// withUnknown returns changed with those unknown fields of data whose enclosing parts still exist.
// Known is data as this code had read it.
func withUnknown(t reflect.Type, data, known, changed json.RawMessage) (_ json.RawMessage, loss *lossError) {
	if !hasUnknown(t, data) {
		return changed, nil
	}
	if t = layout(t); t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
		return listWithUnknown(t.Elem(), data, known, changed)
	}
	object, before := objectOf(changed), objectOf(known)
	if object == nil {
		return changed, nil
	}
	for key, part := range objectOf(data) {
		var partType reflect.Type
		if f := shapeOf(t).field(key); f != nil {
			partType = f.Type
		} else if t.Kind() == reflect.Map {
			partType = t.Elem()
		}
		switch {
		case partType == nil:
			object[key] = part
		case object[key] != nil:
			if object[key], loss = withUnknown(partType, part, before[key], object[key]); loss != nil {
				return nil, loss.in("." + key)
			}
		case before[key] == nil && hasUnknown(partType, part): // omitted, because all known fields are zero
			object[key] = part
		}
	}
	return show(object), nil
}

func listWithUnknown(item reflect.Type, data, known, changed json.RawMessage) (json.RawMessage, *lossError) {
	old, list := listOf(data), listOf(changed)
	if len(list) == 0 {
		return changed, nil
	}
	before := listOf(known)
	origins, clear := originsOf(item, old, before, list)
	if !clear {
		return nil, &lossError{problem: "has items with fields that this code does not know, and changed so that " +
			"it is unclear to which item they belong: declare these fields, or change one thing in each turn"}
	}
	for index, origin := range origins {
		var loss *lossError
		if origin >= 0 {
			if list[index], loss = withUnknown(item, old[origin], before[origin], list[index]); loss != nil {
				return nil, loss.in(indexStep(index))
			}
		}
	}
	return show(list), nil
}

// originsOf returns the former index of each item of a changed list, or -1 for a new item. It
// returns false if unknown data could be lost or end up at the wrong item.
func originsOf(item reflect.Type, old, known, changed []json.RawMessage) (origins []int, clear bool) {
	if len(old) != len(known) {
		return nil, false
	}
	origins = slices.Repeat([]int{-1}, len(changed))
	unmatched := map[string][]int{}
	for index, text := range known {
		if len(changed) >= len(known) && bytes.Equal(text, changed[index]) {
			origins[index] = index
		} else {
			unmatched[string(text)] = append(unmatched[string(text)], index)
		}
	}
	moved := false
	for index, text := range changed {
		if former := unmatched[string(text)]; origins[index] < 0 && len(former) > 0 {
			for _, twin := range former[1:] {
				if !bytes.Equal(old[twin], old[former[0]]) {
					return nil, false // they differ only in what this code does not know
				}
			}
			origins[index], unmatched[string(text)] = former[0], former[1:]
			moved = moved || former[0] != index
		}
	}
	gone := slices.Concat(slices.Collect(maps.Values(unmatched))...)
	if !slices.Contains(origins, -1) || !slices.ContainsFunc(gone, func(at int) bool { return hasUnknown(item, old[at]) }) {
		return origins, true
	}
	// Items were removed and others added. They are the same items only if they were edited in place.
	if moved || len(changed) < len(known) || !editedInPlace(gone, origins, known, changed) {
		return nil, false
	}
	for _, at := range gone {
		origins[at] = at
	}
	return origins, true
}

// editedInPlace reports whether each former item resembles the new one at its index, and more so
// than any other new one.
func editedInPlace(gone, origins []int, known, changed []json.RawMessage) bool {
	added := map[int]any{}
	for index, origin := range origins {
		if origin < 0 {
			added[index] = tree(changed[index])
		}
	}
	for _, at := range gone {
		former := tree(known[at])
		own := likeness(former, added[at])
		for index, other := range added {
			if index != at && likeness(former, other) >= own {
				return false
			}
		}
	}
	return true
}

// likeness returns the number of equal values under equal keys.
func likeness(a, b any) (count int) {
	one, isObject := a.(map[string]any)
	other, _ := b.(map[string]any)
	if !isObject && reflect.DeepEqual(a, b) {
		return 1
	}
	for key, part := range one {
		count += likeness(part, other[key])
	}
	return count
}

// checkDefaults panics if a top-level field has a default that JSON may omit, because a saved zero
// would read as the default. Such a field at a lower level gets no default, and a warning.
func checkDefaults(t reflect.Type, defaults json.RawMessage, path string, top bool) {
	if t = layout(t); t == nil {
		return
	}
	object := objectOf(defaults)
	for _, f := range shapeOf(t).fields {
		switch value := object[f.key]; {
		case value == nil:
			continue
		case !f.omittable || bytes.Equal(value, show(reflect.New(f.Type).Interface())):
		case top:
			panic("parti: " + path + "." + f.key + " has a default, so it must not be omitted when empty")
		default:
			warnOnce("a field that is omitted when empty gets its default only in new entities", path+"."+f.key)
		}
		checkDefaults(f.Type, object[f.key], path+"."+f.key, false)
	}
}

var warned struct {
	sync.Mutex
	about map[[2]string]bool
}

// warnOnce logs a warning about a field, unless this process has logged it or warningsMax others.
func warnOnce(message, field string) {
	warned.Lock()
	defer warned.Unlock()
	if warned.about == nil {
		warned.about = map[[2]string]bool{}
	}
	if pair := [2]string{message, field}; !warned.about[pair] && len(warned.about) < warningsMax {
		warned.about[pair] = true
		slog.Warn("parti: "+message, "field", field)
	}
}
