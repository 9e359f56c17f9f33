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

// stored is what a saved state has that this code does not know. Its zero value stands for nothing.
type stored struct {
	records []*record // all structs of the state
	unknown []string  // the paths of the unknown fields
	isExact bool      // this code writes the state exactly as it was saved
}

// decodeState reads a saved state, in which missing fields get their defaults. With whole, it
// returns a *lossError for data that saving the state would lose.
func decodeState[S any](data, defaults json.RawMessage, whole bool) (S, stored, error) {
	var state, probe S
	if data != nil && json.Unmarshal(data, &probe) == nil && bytes.Equal(show(&probe), data) {
		return probe, stored{isExact: true}, nil // the usual case: this code saved it
	}
	if data == nil {
		return state, stored{}, json.Unmarshal(defaults, &state)
	}
	if objectOf(data) == nil {
		return state, stored{}, errors.New("the saved state is not a JSON object")
	}
	reader, err := decodeKnown(data, defaults, &state, "state", whole)
	unknown := reader.unknown
	if err != nil || unknown == nil || !whole {
		return state, stored{unknown: unknown}, err
	}
	return state, stored{records: noteUnknown(&state, data), unknown: unknown}, nil
}

// decodeKnown is decode without the fields that the structs of *pointer lack, which the reader lists.
func decodeKnown(data, defaults json.RawMessage, pointer any, name string, whole bool) (stateReader, error) {
	reader := stateReader{whole: whole}
	known := reader.known(reflect.TypeOf(pointer).Elem(), data, defaults, name)
	err := reader.loss.or(decode(known, pointer, name, whole))
	if loss := (*lossError)(nil); errors.As(err, &loss) && loss.problem == noSuchField {
		// The reader has removed such fields from all other types.
		err = &lossError{loss.path, "would be lost, because the UnmarshalJSON and MarshalJSON methods of its " +
			"type do not keep it: let them keep unknown fields, or remove them"}
	}
	return reader, err
}

// encodeState returns the JSON of a state, with the unknown data of the state that was read. It also
// returns the structs whose unknown data that JSON lacks.
func encodeState[S any](state *S, before stored, kind *Kind[S], appends bool, values ...*document) (json.RawMessage, replacement, error) {
	known, read, err := encodeAndRead(state, "state", saved)
	if err != nil {
		return nil, nil, err
	}
	data, lost := withUnknown(state, known, before.records, appends, values...)
	if isPlain(reflect.TypeFor[S]()) {
		return data, lost, nil
	}
	if bytes.Equal(data, known) && (read == nil || bytes.Equal(show(read), data)) {
		return data, lost, nil // the usual case of decodeState
	}
	if _, _, err = decodeState[S](data, kind.defaults, true); err != nil {
		err = fmt.Errorf("the state could not be read again: %w", err)
	}
	return data, lost, err
}

// checkUpgrade examines each field that an upgrade has returned as json.Unmarshal reads it. It returns
// a *lossError if that has lost a default or a digit. Other losses, such as that of a nested field,
// may be the purpose of the new version, so it only warns of them.
func (k *Kind[S]) checkUpgrade(data json.RawMessage, state *S) error {
	var plain S
	_ = json.Unmarshal(data, &plain) // a field whose type has changed may not fit
	given, unmarshaled, returned := objectOf(data), objectOf(show(&plain)), objectOf(show(state))
	for _, f := range shapeOf(reflect.TypeFor[S]()).fields {
		if !bytes.Equal(returned[f.key], unmarshaled[f.key]) {
			continue
		}
		alone := fields{}
		if given[f.key] != nil {
			alone[f.key] = given[f.key]
		}
		if number := rounded(tree(given[f.key]), tree(returned[f.key])); number != "" {
			const remedy = ", which the function of WithVersion rounds: decode it with UseNumber or into an integer"
			return &lossError{k.name + "." + f.key, "has the number " + string(number) + remedy}
		}
		var exact S
		reader, err := decodeKnown(show(alone), k.defaults, &exact, k.name, true)
		for _, path := range reader.unknown {
			warnOnce("the function of WithVersion drops a saved field that this code does not declare", path)
		}
		if errors.As(err, new(*lossError)) {
			warnOnce("the function of WithVersion changes a saved value that its Go type cannot keep", k.name+"."+f.key)
		} else if err == nil && !bytes.Equal(objectOf(show(&exact))[f.key], returned[f.key]) {
			return &lossError{k.name + "." + f.key, "would lose its default, because the function of WithVersion " +
				"returns zero for what the saved state lacks: set the default in that function"}
		}
	}
	return nil
}

// rounded returns an integer of a JSON tree that has another value in kept, or "". Zero is a reset.
func rounded(given, kept any) (found json.Number) {
	switch given := given.(type) {
	case json.Number:
		number, ok := kept.(json.Number)
		if ok && number != "0" && !strings.ContainsAny(string(given), ".eE") && !sameNumber(given, number) {
			return given
		}
	case []any:
		list, _ := kept.([]any)
		for index := range min(len(given), len(list)) {
			found = cmp.Or(found, rounded(given[index], list[index]))
		}
		if found != "" && slices.Equal(sortedItems(given), sortedItems(list)) {
			return "" // a set, which writes its items in any order
		}
	case map[string]any:
		object, _ := kept.(map[string]any)
		for key, part := range given {
			found = cmp.Or(found, rounded(part, object[key]))
		}
	}
	return found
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
	given   string // the path of an unknown field that is not zero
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
		if r.given == "" && !isEmpty(tree(object[key])) {
			r.given = path + "." + key
		}
		delete(object, key)
		if !slices.Contains(r.unknown, path+"."+key) {
			r.unknown = append(r.unknown, path+"."+key)
		}
	}
}

// checkDefaults panics if a field has a default that JSON may omit, because a saved zero and a
// missing field would look the same.
func checkDefaults(t reflect.Type, defaults json.RawMessage, path string) {
	if t = layout(t); t == nil {
		return
	}
	object := objectOf(defaults)
	for _, f := range shapeOf(t).fields {
		value := object[f.key]
		if value == nil {
			continue
		}
		if f.omittable && !bytes.Equal(value, show(reflect.New(f.Type).Interface())) {
			panic("parti: " + path + "." + f.key + " has a default, so it must not be omitted when empty: " +
				"remove the default, or the tag's omitempty or omitzero")
		}
		checkDefaults(f.Type, value, path+"."+f.key)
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
