package parti

// This file encodes values as JSON, and refuses by name what encoding/json would change silently.

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

const (
	depthMax      = 200
	valueBytesMax = 1 << 20
	keyBytesMax   = 1024
	nameBytesMax  = 512
)

// lossError names a part of a value that JSON would change.
type lossError struct{ path, problem string }

func (e *lossError) Error() string { return fmt.Sprintf("%.200s %s", e.path, e.problem) }

func lossy(what, remedy string) *lossError {
	return &lossError{problem: "is " + what + ", which JSON would change: " + remedy}
}

func (e *lossError) in(step string) *lossError { return &lossError{step + e.path, e.problem} }

// encode returns the JSON of *pointer. With exact, the value is going to be decoded into the same
// type, so an interface may hold only the types that decoding produces.
func encode(pointer any, name string, exact bool) (json.RawMessage, error) {
	if loss := checkValue(reflect.ValueOf(pointer), exact, 0); loss != nil {
		return nil, loss.in(name)
	}
	data, err := marshal(pointer)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if len(data) > valueBytesMax {
		return nil, fmt.Errorf("%s has %d bytes, the limit is %d", name, len(data), valueBytesMax)
	}
	if !utf8.Valid(data) { // from a MarshalJSON method or a json.RawMessage
		return nil, lossy("not UTF-8", "use []byte").in(name)
	}
	return data, nil
}

// marshal is json.Marshal without the escapes for HTML, which would count towards the size limits.
func marshal(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), err
}

func checkValue(v reflect.Value, exact bool, depth int) *lossError {
	if depth > depthMax {
		return lossy("circular or too deep", "use ids")
	}
	shape := shapeOf(v.Type())
	if shape.marshals || shape.pointerMarshals && v.CanAddr() {
		return nil
	}
	if shape.loss != nil {
		return shape.loss
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return lossy("a string that is not UTF-8", "use []byte")
		}
	case reflect.Float32, reflect.Float64:
		if math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0) {
			return lossy(fmt.Sprint(v.Float()), "use a nil pointer or a string")
		}
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return nil
		}
		if held := v.Elem().Type(); exact && v.Kind() == reflect.Interface && !isDecoded(held) {
			return lossy("an interface that holds a "+held.String(), "declare its type")
		}
		return checkValue(v.Elem(), exact, depth+1)
	case reflect.Slice, reflect.Array, reflect.Map, reflect.Struct:
		return checkParts(v, shape, exact, depth+1)
	}
	return nil
}

func checkParts(v reflect.Value, shape *shape, exact bool, depth int) *lossError {
	switch {
	case v.Kind() == reflect.Struct:
		for _, field := range shape.fields {
			// An error means that an embedded pointer is nil.
			if part, err := v.FieldByIndexErr(field.Index); err == nil {
				if loss := checkValue(part, exact, depth); loss != nil {
					return loss.in("." + field.Name)
				}
			}
		}
	case v.Kind() == reflect.Map:
		for key, part := range v.Seq2() {
			loss := cmp.Or(checkValue(key, exact, depth), checkValue(part, exact, depth))
			if loss != nil {
				return loss.in(fmt.Sprintf("[%#v]", key))
			}
		}
	case v.Type().Elem().Kind() != reflect.Uint8:
		for index := range v.Len() {
			if loss := checkValue(v.Index(index), exact, depth); loss != nil {
				return loss.in(fmt.Sprintf("[%d]", index))
			}
		}
	}
	return nil
}

// isDecoded reports whether decoding JSON into an interface can produce a type.
func isDecoded(t reflect.Type) bool {
	switch reflect.Zero(t).Interface().(type) {
	case bool, float64, string, []any, map[string]any:
		return true
	}
	return false
}

// checkType returns the first part of a type that JSON cannot keep.
func checkType(t reflect.Type, seen map[reflect.Type]bool) *lossError {
	shape := shapeOf(t)
	if seen[t] || shape.pointerMarshals || shape.marshals {
		return nil
	}
	seen[t] = true
	if shape.loss != nil {
		return shape.loss
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return checkType(t.Elem(), seen)
	}
	for _, field := range shape.fields {
		if loss := checkType(field.Type, seen); loss != nil {
			return loss.in("." + field.Name)
		}
	}
	return nil
}

// shape describes how encoding/json treats a type, without its parts.
type shape struct {
	marshals, pointerMarshals bool                  // the type encodes itself, and is trusted
	fields                    []reflect.StructField // with those of embedded structs
	names                     []string              // the JSON name of each field
	loss                      *lossError
}

var shapes sync.Map

func shapeOf(t reflect.Type) *shape {
	if known, ok := shapes.Load(t); ok {
		return known.(*shape)
	}
	s := &shape{marshals: marshals(t), pointerMarshals: marshals(reflect.PointerTo(t))}
	switch t.Kind() {
	case reflect.Struct:
		s.addFields(t, nil)
	case reflect.Interface:
		if s.marshals = false; t.NumMethod() > 0 {
			s.loss = lossy("the interface "+t.String(), "use a concrete type")
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		s.loss = lossy("a "+t.String(), "use plain data")
	}
	shapes.Store(t, s)
	return s
}

func marshals(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) ||
		t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func (s *shape) addFields(t reflect.Type, index []int) {
	for position := 0; position < t.NumField() && s.loss == nil; position++ {
		field := t.Field(position)
		field.Index = append(slices.Clone(index), position)
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		inner := field.Type
		if inner.Kind() == reflect.Pointer && field.IsExported() {
			inner = inner.Elem()
		}
		switch {
		case field.Tag.Get("json") == "-" || field.Name == "_":
		case field.Anonymous && name == "" && inner.Kind() == reflect.Struct && len(index) < depthMax:
			s.addFields(inner, field.Index)
		case !field.IsExported():
			s.loss = lossy("unexported", "export it, or tag it `json:\"-\"`").in("." + field.Name)
		case slices.Contains(s.names, cmp.Or(name, field.Name)):
			s.loss = lossy("a second field of its name", "rename it").in("." + field.Name)
		default:
			s.fields, s.names = append(s.fields, field), append(s.names, cmp.Or(name, field.Name))
		}
	}
}

// checkText returns an error if a key or name cannot be routed or stored.
func checkText(text, what string, bytesMax int) error {
	if text == "" || len(text) > bytesMax || !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return fmt.Errorf("%s must be UTF-8 of 1 to %d bytes without NUL, not %.80q", what, bytesMax, text)
	}
	return nil
}
