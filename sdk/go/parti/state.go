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
	unknown, err := decodeKnown(data, defaults, &state, "state", whole)
	if err != nil || unknown == nil || !whole {
		return state, stored{unknown: unknown}, err
	}
	return state, stored{noteUnknown(&state, data), unknown}, nil
}

// decodeKnown is decode without the fields that the structs of *pointer lack, whose paths it returns.
func decodeKnown(data, defaults json.RawMessage, pointer any, name string, whole bool) ([]string, error) {
	reader := stateReader{whole: whole}
	known := reader.known(reflect.TypeOf(pointer).Elem(), data, defaults, name)
	err := reader.loss.or(decode(known, pointer, name, whole))
	if loss := (*lossError)(nil); errors.As(err, &loss) && loss.problem == noSuchField {
		// The reader has removed such fields from all other types.
		err = &lossError{loss.path, "would be lost, because the UnmarshalJSON and MarshalJSON methods of its " +
			"type do not keep it: let them keep unknown fields, or remove them"}
	}
	return reader.unknown, err
}

// encodeState returns the JSON of a state, with the unknown data of the state that was read.
func encodeState[S any](state *S, before stored, kind *Kind[S]) (json.RawMessage, error) {
	data, err := encode(state, "state", saved)
	if err != nil {
		return nil, err
	}
	if data = withUnknown(state, data, before.records, kind.name); !isPlain(reflect.TypeFor[S]()) {
		if _, _, err = decodeState[S](data, kind.defaults, true); err != nil {
			err = fmt.Errorf("the state could not be read again: %w", err)
		}
	}
	return data, err
}

// checkUpgrade warns of each field that an upgrade has returned as json.Unmarshal reads it, if that
// has lost a default, a digit or a nested field. It cannot refuse, because that may be the purpose
// of the new version.
func (k *Kind[S]) checkUpgrade(data json.RawMessage, state *S) {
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
		var exact S
		unknown, err := decodeKnown(show(alone), k.defaults, &exact, k.name, true)
		for _, path := range unknown {
			warnOnce("the function of WithVersion drops a saved field that this code does not declare", path)
		}
		if errors.As(err, new(*lossError)) {
			warnOnce("the function of WithVersion changes a saved value that its Go type cannot keep", k.name+"."+f.key)
		} else if err == nil && !bytes.Equal(objectOf(show(&exact))[f.key], returned[f.key]) {
			const message = "the function of WithVersion returns zero for what the saved state lacks; " +
				"WithDefaults does not apply, so set the default in that function"
			warnOnce(message, k.name+"."+f.key)
		}
	}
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
