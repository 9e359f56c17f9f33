package parti

// This file decodes JSON, and names the data that the Go type could not keep.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
)

const noSuchField = "has no field of exactly that name: add a json tag"

// decode reads JSON into *pointer. It returns a *lossError if a number, a null or the length of a
// list was changed and, with whole, if a field of the data has no place in the type.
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
	return compareJSON(tree(data), tree(kept), whole).in(name).or(nil)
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
		same = kept == nil
	case json.Number:
		if number, ok := kept.(json.Number); ok {
			same = sameNumber(given, number)
		}
	case []any:
		list, _ := kept.([]any)
		same = list == nil || len(given) == len(list)
		for index := 0; same && index < len(list); index++ {
			if loss := compareJSON(given[index], list[index], whole); loss != nil {
				if slices.Equal(sortedItems(given), sortedItems(list)) {
					return nil // a set, which writes its items in any order
				}
				return loss.in(indexStep(index))
			}
		}
	case map[string]any:
		object, _ := kept.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(given)) {
			part, present := object[name]
			if loss := compareJSON(given[name], part, whole); loss != nil {
				return loss.in("." + name)
			}
			if whole && object != nil && !present && !isEmpty(given[name]) {
				return &lossError{"." + name, noSuchField}
			}
		}
	}
	if same {
		return nil
	}
	return &lossError{problem: fmt.Sprintf("is %.80s, which its Go type cannot keep", show(given))}
}

func sortedItems(list []any) (items []string) {
	for _, item := range list {
		items = append(items, string(show(item)))
	}
	slices.Sort(items)
	return items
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
