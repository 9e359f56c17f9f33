package parti

// This file decodes JSON, and names the data that the Go type could not keep.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strings"
)

// decode reads JSON into *pointer. It returns a *lossError if a number was rounded and, with
// whole, if anything else in the data has no place in the type.
func decode(data []byte, pointer any, name string, whole bool) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	if whole {
		decoder.DisallowUnknownFields()
	}
	if err := decoder.Decode(pointer); err != nil {
		if field, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); unknown {
			return &lossError{name, "has the field " + field + ", which this code would lose"}
		}
		return fmt.Errorf("%s: %w", name, err)
	}
	kept, err := marshal(pointer)
	if err != nil || bytes.Equal(kept, data) {
		return err
	}
	if loss := compareJSON(tree(data), tree(kept), whole); loss != nil {
		return loss.in(name)
	}
	return nil
}

// tree parses JSON that is known to be valid, and keeps the text of its numbers.
func tree(data []byte) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	_ = decoder.Decode(&value)
	return value
}

// compareJSON returns the first part of given that differs in kept. Strings may differ, because a
// type such as time.Time has several spellings.
func compareJSON(given, kept any, whole bool) *lossError {
	same := true
	switch given := given.(type) {
	case nil:
		same = kept == nil || !whole
	case json.Number:
		if number, ok := kept.(json.Number); ok {
			same = sameNumber(given, number)
		}
	case []any:
		list, _ := kept.([]any)
		for index := range min(len(given), len(list)) {
			if loss := compareJSON(given[index], list[index], whole); loss != nil {
				return loss.in(fmt.Sprintf("[%d]", index))
			}
		}
		same = list == nil || len(given) <= len(list)
	case map[string]any:
		object, _ := kept.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(given)) {
			part, present := object[name]
			if loss := compareJSON(given[name], part, whole); loss != nil {
				return loss.in("." + name)
			}
			if whole && object != nil && !present && !isEmpty(given[name]) {
				return &lossError{"." + name, "has no field of exactly that name: add a json tag"}
			}
		}
	}
	if same {
		return nil
	}
	return &lossError{problem: fmt.Sprintf("is %.80s, which its Go type cannot keep", show(given))}
}

func sameNumber(a, b json.Number) bool {
	if strings.ContainsAny(string(a), ".eE") {
		x, _ := a.Float64()
		y, _ := b.Float64()
		return x == y
	}
	x, _ := new(big.Rat).SetString(string(a))
	y, ok := new(big.Rat).SetString(string(b))
	return ok && x.Cmp(y) == 0
}

// isEmpty reports whether omitempty or omitzero may have dropped a value.
func isEmpty(value any) bool {
	switch value := value.(type) {
	case []any:
		return len(value) == 0
	case map[string]any:
		return !slices.ContainsFunc(slices.Collect(maps.Values(value)), func(part any) bool {
			return !isEmpty(part)
		})
	case json.Number:
		return sameNumber(value, "0")
	}
	return value == nil || value == "" || value == false
}

func show(value any) []byte {
	data, _ := marshal(value)
	return data
}

// decodeArguments reads the argument list of a call into a method's one argument.
func decodeArguments[A any](list []json.RawMessage) (arg A, err error) {
	switch any(&arg).(type) {
	case *Args:
		return arg, decode(show(list), &arg, "args", true)
	case *None:
		if len(list) > 0 {
			err = fmt.Errorf("the method accepts no argument, not %d", len(list))
		}
		return arg, err
	}
	if len(list) != 1 {
		return arg, fmt.Errorf("the method accepts one argument, not %d", len(list))
	}
	return arg, decode(list[0], &arg, "args[0]", true)
}

// encodeArguments returns the argument list for a method's one argument.
func encodeArguments[A any](arg A) (json.RawMessage, error) {
	switch list := any(&arg).(type) {
	case *Args:
		spread := append(Args{}, *list...)
		return encode(&spread, "args", false)
	case *None:
		return json.RawMessage("[]"), nil
	}
	data, err := encode(&arg, "args[0]", false)
	return slices.Concat([]byte("["), data, []byte("]")), err
}

type fields = map[string]json.RawMessage

// decodeState reads a saved state. Missing fields get their defaults. It returns the top-level
// fields that S does not have, which must be saved again.
func decodeState[S any](saved json.RawMessage, defaults fields, whole bool) (S, fields, error) {
	var state, probe S
	if saved != nil && json.Unmarshal(saved, &probe) == nil && bytes.Equal(show(&probe), saved) {
		return probe, nil, nil // the usual case: this code saved it
	}
	var unknown fields
	if saved != nil && (json.Unmarshal(saved, &unknown) != nil || unknown == nil) {
		return state, nil, errors.New("the saved state is not a JSON object")
	}
	known, names := maps.Clone(defaults), shapeOf(reflect.TypeFor[S]()).names
	for _, name := range names {
		if value, ok := unknown[name]; ok {
			known[name] = value
			delete(unknown, name)
			continue
		}
		for other := range unknown {
			if strings.EqualFold(name, other) && !slices.Contains(names, other) {
				remedy := fmt.Sprintf("differs from the field %s in case: add a json tag", name)
				return state, nil, &lossError{"state." + other, remedy}
			}
		}
	}
	err := decode(show(known), &state, "state", whole)
	return state, unknown, err
}

// withFields adds fields to a JSON object.
func withFields(object json.RawMessage, more fields) json.RawMessage {
	switch {
	case len(more) == 0:
		return object
	case string(object) == "{}":
		return show(more)
	}
	return slices.Concat(object[:len(object)-1], []byte(","), show(more)[1:])
}
