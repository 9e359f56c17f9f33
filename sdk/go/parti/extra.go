package parti

// This file keeps the saved fields that this code does not declare, and writes them again with the
// struct to which they belong.

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
)

// Extra holds the saved fields of a struct that this code does not declare, such as those of a newer
// release. Embed it in each struct inside a state:
//
//	type Order struct {
//		parti.Extra
//		ID string `json:"id"`
//	}
//
// The fields then follow the struct through edits, moves and copies, and a struct that the code
// constructs has none. They are saved in states, logs and maps, and left out of arguments and results.
type Extra struct {
	fields string // a JSON object, or empty; a string keeps the struct comparable
}

var extraType = reflect.TypeFor[Extra]()

// record is one struct inside a state.
type record struct {
	reflect.Type
	parent  *record // nil for the outermost struct
	place   string  // the way from the parent, such as .Items[2]; only an index has brackets
	field   string  // its name in warnings, such as .items[*]
	address any     // the pointer through which it was reached, or nil
	known   string  // its JSON, as this code writes it
	extra   Extra   // the one that it embeds, if any

	saved   string  // its JSON as it was loaded
	unknown fields  // its own fields in saved that this code does not declare
	match   *record // the same struct before or after the turn, or nil
}

// document is a value that is saved as one JSON text: a state, or an entry.
type document struct {
	pointer any
	data    json.RawMessage
	at      record // its position, if it is the value of a map
}

// walker visits the structs of a value together with their JSON, outer ones first. The order depends
// only on the value.
type walker struct {
	// visit returns the fields to add to a struct's JSON. The record has only its position.
	visit func(r *record, v reflect.Value, data json.RawMessage) fields
	// writes is set if visit changes structs, which a map then has to store again.
	writes bool
}

// walk returns data with the fields that visit has added, or nil if it has added none.
func (w walker) walk(v reflect.Value, data json.RawMessage, at record) json.RawMessage {
	for at.address = nil; v.Kind() == reflect.Pointer && !v.IsNil(); v = v.Elem() {
		at.address = v.Interface()
	}
	if v.Kind() == reflect.Pointer || !holdsStructs(v.Type()) {
		return nil
	}
	switch v.Kind() {
	case reflect.Struct:
		return w.walkStruct(v, data, at)
	case reflect.Map:
		return w.walkMap(v, data, at)
	}
	list, added := listOf(data), false
	list = append(list, make([]json.RawMessage, max(0, v.Len()-len(list)))...)
	for index := range v.Len() {
		if item := w.walk(v.Index(index), list[index], at.item(indexStep(index))); item != nil {
			list[index], added = item, true
		}
	}
	if !added {
		return nil
	}
	return show(list)
}

func (w walker) walkStruct(v reflect.Value, data json.RawMessage, r record) json.RawMessage {
	if r.Type = v.Type(); data == nil { // omitted, because all known fields are zero
		data = show(addressable(v).Addr().Interface())
	}
	object, added := objectOf(data), maps.Clone(w.visit(&r, v, data))
	for _, f := range shapeOf(r.Type).fields {
		delete(added, f.key)
		if part, err := v.FieldByIndexErr(f.Index); err == nil {
			at := record{parent: &r, place: "." + f.Name, field: r.field + "." + f.key}
			if changed := w.walk(part, object[f.key], at); changed != nil {
				added = with(added, f.key, changed)
			}
		}
	}
	return withFields(object, added)
}

func (w walker) walkMap(v reflect.Value, data json.RawMessage, at record) json.RawMessage {
	keys := map[string]reflect.Value{}
	for key := range v.Seq() {
		keys[keyText(key)] = key
	}
	object, added := objectOf(data), fields(nil)
	for _, text := range slices.Sorted(maps.Keys(keys)) {
		part := addressable(v.MapIndex(keys[text]))
		if changed := w.walk(part, object[text], at.item(fmt.Sprintf("{%x}", text))); changed != nil {
			added = with(added, text, changed)
		}
		if w.writes {
			v.SetMapIndex(keys[text], part)
		}
	}
	return withFields(object, added)
}

func (r record) item(step string) record {
	return record{parent: r.parent, place: r.place + step, field: r.field + "[*]"}
}

func withFields(object, added fields) json.RawMessage {
	if len(added) == 0 {
		return nil
	}
	all := fields{}
	maps.Copy(all, object)
	maps.Copy(all, added)
	return show(all)
}

// keyText returns the key of a map as JSON has it.
func keyText(key reflect.Value) string {
	if key.Kind() == reflect.String {
		return key.String()
	}
	switch own := key.Interface().(type) {
	case encoding.TextAppender:
		text, _ := own.AppendText(nil)
		return string(text)
	case encoding.TextMarshaler:
		text, _ := own.MarshalText()
		return string(text)
	}
	if key.CanInt() {
		return fmt.Sprint(key.Int())
	}
	if key.CanUint() {
		return fmt.Sprint(key.Uint())
	}
	return fmt.Sprint(key) // such a key can be loaded, but checkValue refuses to save it
}

// holdsStructs reports whether t is a struct that JSON writes by its fields, or a container of them.
func holdsStructs(t reflect.Type) bool {
	for range depthMax {
		if t = layout(t); t == nil || t.Kind() == reflect.Struct {
			return t != nil
		}
		t = t.Elem()
	}
	return false
}

// extraOf returns the Extra that a struct embeds, or nil.
func extraOf(v reflect.Value) *Extra {
	if index := shapeOf(v.Type()).extra; index != nil {
		return readable(addressable(v).FieldByIndex(index)).Addr().Interface().(*Extra)
	}
	return nil
}

// noteUnknown returns the structs of *pointer, which was decoded from data, with their unknown
// fields. It also stores those in each Extra.
func noteUnknown(pointer any, data json.RawMessage) []*record {
	return noteUnknownAt(pointer, data, record{})
}

func noteUnknownAt(pointer any, data json.RawMessage, at record) []*record {
	records, next := document{pointer, jsonOf(pointer), at}.records(), 0
	walker{writes: true, visit: func(_ *record, v reflect.Value, data json.RawMessage) fields {
		r, shape := records[next], shapeOf(v.Type())
		next++
		r.saved, r.unknown = string(data), objectOf(data)
		maps.DeleteFunc(r.unknown, func(key string, _ json.RawMessage) bool { return shape.field(key) != nil })
		if extra := extraOf(v); extra != nil && len(r.unknown) > 0 {
			extra.fields = string(show(r.unknown))
			r.extra = *extra
		}
		return nil
	}}.walk(reflect.ValueOf(pointer), data, at)
	return records
}

// jsonOf returns the JSON that encode returns for a valid value.
func jsonOf(pointer any) json.RawMessage {
	return withExponents(reflect.ValueOf(pointer).Elem(), show(pointer))
}

// records returns the structs of a document.
func (d document) records() (records []*record) {
	walker{visit: func(r *record, v reflect.Value, data json.RawMessage) fields {
		r.known, records = string(data), append(records, r)
		if extra := extraOf(v); extra != nil {
			r.extra = *extra
		}
		return nil
	}}.walk(reflect.ValueOf(d.pointer), d.data, d.at)
	return records
}

// below makes the outermost structs of a map's value part of a state, and returns the structs.
func below(state *record, records []*record) []*record {
	for _, r := range records {
		r.parent = cmp.Or(r.parent, state)
	}
	return records
}

// withUnknown adds the unknown fields of the structs in *pointer to its JSON, data. It also
// returns those that would lose such fields. The argument before lists the structs of the
// loaded state, or is nil if they had no unknown fields. The argument appends is true if the turn
// appended to a log, which may have taken a struct out of the state. The values of maps count as
// parts of the state, and get their unknown fields too.
func withUnknown(pointer any, data json.RawMessage, before []*record, appends bool, values ...*document) (_ json.RawMessage, lost replacement) {
	own := document{pointer: pointer, data: data}
	if before == nil && !own.hasExtra() && !slices.ContainsFunc(values, (*document).hasExtra) {
		return data, nil
	}
	after, next := own.records(), 0
	for _, value := range values {
		after = append(after, below(after[0], value.records())...)
	}
	if before != nil {
		matchRecords(before, after)
		// The outermost struct always keeps its fields.
		lost = replaced(before[1:], after[1:], appends)
	}
	merge := walker{visit: func(_ *record, v reflect.Value, _ json.RawMessage) fields {
		r := after[next]
		next++
		if extra := extraOf(v); extra != nil && (r.parent != nil || r.match == nil) {
			return objectOf(json.RawMessage(extra.fields))
		}
		return cmp.Or(r.match, r).unknown
	}}
	for _, d := range append([]*document{&own}, values...) {
		if merged := merge.walk(reflect.ValueOf(d.pointer), d.data, d.at); merged != nil {
			d.data = merged
		}
	}
	return own.data, lost
}

func (d *document) hasExtra() bool {
	v := reflect.ValueOf(d.pointer).Elem()
	return mayHaveExtra(v.Type()) && hasExtra(v)
}

// hasExtra reports whether any Extra in a value holds fields.
func hasExtra(v reflect.Value) bool {
	found := new(lossError) // ends the search
	var search func(reflect.Value) *lossError
	search = func(v reflect.Value) *lossError {
		if !mayHaveExtra(v.Type()) {
			return nil
		}
		if index := shapeOf(v.Type()).extra; index != nil && !v.FieldByIndex(index).IsZero() {
			return found
		}
		return eachPart(v, search)
	}
	return search(v) != nil
}

var extraTypes sync.Map

// mayHaveExtra reports whether a type or any of its parts embeds Extra.
func mayHaveExtra(t reflect.Type) bool {
	known, ok := extraTypes.Load(t)
	if !ok {
		known = embedsExtra(t, map[reflect.Type]bool{})
		extraTypes.Store(t, known)
	}
	return known.(bool)
}

func embedsExtra(t reflect.Type, seen map[reflect.Type]bool) bool {
	if t = layout(t); t == nil || seen[t] {
		return false
	}
	if seen[t] = true; t.Kind() != reflect.Struct {
		return embedsExtra(t.Elem(), seen)
	}
	shape := shapeOf(t)
	return shape.extra != nil || slices.ContainsFunc(shape.fields, func(f field) bool { return embedsExtra(f.Type, seen) })
}
