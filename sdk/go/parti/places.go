package parti

// This file describes the fields of a state for the manifest. The host compares them with those of
// earlier releases, to notice a rename.

import (
	"encoding/json"
	"reflect"
	"strings"
)

// These limit the defaults in the manifest, whose own size is limited.
const listedDefaultBytesMax, listedPlacesMax = 256, 256

// places returns the JSON names and the defaults of the structs in a state, by paths such as
// "orders.address". Only a type's first path leads to further names. Its other paths lead to further
// defaults, up to listedPlacesMax.
func places(state reflect.Type, defaults json.RawMessage) (map[string][]string, map[string]fields) {
	type place struct {
		reflect.Type
		path     string
		defaults json.RawMessage
		isNamed  bool
	}
	names, values, seen := map[string][]string{"": {}}, map[string]fields{}, map[reflect.Type]bool{}
	others := 0 // the places below other paths
	for pending := []place{{state, "", defaults, true}}; len(pending) > 0; pending = pending[1:] {
		t, path, given := layout(pending[0].Type), pending[0].path, objectOf(pending[0].defaults)
		if !holdsStructs(pending[0].Type) {
			continue
		}
		for t.Kind() != reflect.Struct {
			t, given = layout(t.Elem()), nil
		}
		if len(given) == 0 {
			given = zeroFields(t)
		}
		for _, f := range shapeOf(t).fields {
			if pending[0].isNamed {
				names[path] = append(names[path], f.key)
			}
			isFirst := pending[0].isNamed && !seen[t]
			if isFirst || others < listedPlacesMax && holdsStructs(f.Type) && !repeats(path, f.key) {
				if !isFirst {
					others++
				}
				pending = append(pending, place{f.Type, strings.TrimPrefix(path+"."+f.key, "."), given[f.key], isFirst})
			}
			if value := given[f.key]; value != nil && len(value) <= listedDefaultBytesMax {
				values[path] = with(values[path], f.key, value)
			}
		}
		seen[t] = seen[t] || pending[0].isNamed
	}
	return names, values
}

// addPlacesOfMaps describes the values of each map as if it were a field of the state.
func (c *code) addPlacesOfMaps() {
	for name, m := range c.maps {
		if !holdsStructs(m.valueType) {
			continue
		}
		names, defaults := places(m.valueType, nil)
		for path, each := range names {
			c.fields[strings.TrimSuffix(name+"."+path, ".")] = each
		}
		for path, each := range defaults {
			c.fieldDefaults[strings.TrimSuffix(name+"."+path, ".")] = each
		}
	}
}

// repeats reports whether a path has a step, as those of a recursive type do.
func repeats(path, step string) bool { return strings.Contains("."+path+".", "."+step+".") }

// zeroFields returns the JSON of a struct's zero value. It returns nil if a MarshalJSON method
// panics for that value, which the application may never save.
func zeroFields(t reflect.Type) fields {
	defer func() { _ = recover() }()
	return objectOf(show(reflect.New(t).Interface()))
}
