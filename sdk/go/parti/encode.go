package parti

// This file encodes values as JSON, and refuses by name what encoding/json would change silently.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	depthMax      = 200
	valueBytesMax = 1 << 20
	keyBytesMax   = 1024
	nameBytesMax  = 512
	// A value is examined up to this size, so that a refusal takes little time at any size.
	examinedBytesMax = 2 * valueBytesMax
)

// lossError names a part of a value that JSON would change.
type lossError struct{ path, problem string }

func (e *lossError) Error() string { return fmt.Sprintf("%.200s %s", e.path, e.problem) }

func lossy(what, remedy string) *lossError {
	return &lossError{problem: "is " + what + ", which JSON would change: " + remedy}
}

// in returns the error with a step in front of its path, or nil for nil.
func (e *lossError) in(step string) *lossError {
	if e == nil {
		return nil
	}
	return &lossError{step + e.path, e.problem}
}

// purpose tells who decodes a value, and thereby what counts as a change.
type purpose int

const (
	// sent is a value whose receiver chooses its own type, perhaps in another language. An
	// interface may hold anything that JSON keeps, and a time keeps its instant and offset.
	sent purpose = iota
	// passed is the argument of a method of this program, which decodes it into the same type. An
	// interface may hold numbers, lists and maps of any type, which arrive as those of JSON.
	passed
	// saved is a state. An interface may hold only the types that decoding produces.
	saved
)

// encode returns the JSON of *pointer, or an error that names a part which would come back changed.
func encode(pointer any, name string, use purpose) (json.RawMessage, error) {
	data, _, err := encodeAndRead(pointer, name, use)
	return data, err
}

// encodeAndRead is encode that also returns a pointer to the decoded JSON, or nil if it did not have to
// read the value back.
func encodeAndRead(pointer any, name string, use purpose) (data json.RawMessage, read any, err error) {
	v := reflect.ValueOf(pointer).Elem()
	if loss := checkValue(v, use, 0); loss != nil {
		return nil, nil, loss.in(name)
	}
	if data, err = marshal(pointer); err != nil {
		return nil, nil, readBack(v, use).in(name).or(fmt.Errorf("%s: %w", name, err))
	}
	if len(data) > valueBytesMax {
		cause := largestField(data)
		if name == "state" {
			cause += "; keep a growing map in a Map, and a growing slice in a Log"
		}
		return nil, nil, fmt.Errorf("%s has %d bytes, the limit is %d%s", name, len(data), valueBytesMax, cause)
	}
	if !utf8.Valid(data) { // from a MarshalJSON method or a json.RawMessage
		return nil, nil, lossy("not UTF-8", "use []byte").in(name)
	}
	if data = withExponents(v, data); isPlain(v.Type()) || surelyKept(v, use) {
		return data, nil, nil
	}
	decoded := reflect.New(v.Type())
	return data, decoded.Interface(), compareDecoded(v, data, decoded, use).in(name).or(nil)
}

// largestField returns the end of an error that names the largest field, or "" if data has none.
func largestField(data json.RawMessage) (text string) {
	size := 0
	for name, part := range objectOf(data) {
		if len(part) > size {
			size, text = len(part), fmt.Sprintf(": its largest field is %.80q, with %d bytes", name, len(part))
		}
	}
	return text
}

// or returns e as an error, or other if e is nil.
func (e *lossError) or(other error) error {
	if e == nil {
		return other
	}
	return e
}

// marshal is json.Marshal without the escapes for HTML, which would count towards the size limits.
func marshal(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), err
}

// checkValue returns the first part of a value that is known to change without decoding it.
func checkValue(v reflect.Value, use purpose, depth int) *lossError {
	roomBytes := examinedBytesMax
	return checkWithin(v, use, depth, &roomBytes)
}

// checkWithin is checkValue that ends when the JSON is certain to take more than *roomBytes.
func checkWithin(v reflect.Value, use purpose, depth int, roomBytes *int) *lossError {
	if depth > depthMax {
		return lossy(fmt.Sprintf("circular or over %d levels deep", depthMax), "use ids")
	}
	shape := shapeOf(v.Type())
	if shape.encodesItself(v) {
		return nil
	}
	if shape.loss != nil {
		return shape.loss
	}
	if *roomBytes -= leastBytes(v, shape); *roomBytes < 0 {
		const text = "takes the value above %d bytes, the limit is %d"
		return &lossError{problem: fmt.Sprintf(text, examinedBytesMax, valueBytesMax)}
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
	case reflect.Map:
		if key := v.Type().Key(); v.Len() > 0 && !mayBeKey(key) {
			return &lossError{problem: "cannot be written as JSON: use strings or integers as keys, not " + key.String()}
		}
	case reflect.Interface:
		if !v.IsNil() && !mayHold(v.Elem().Type(), use) {
			return lossy("an interface with a value of the type "+v.Elem().Type().String(), "declare its type")
		}
	}
	return eachPart(v, func(part reflect.Value) *lossError { return checkWithin(part, use, depth+1, roomBytes) })
}

// leastBytes returns a size that the JSON of a value has at least, in addition to that of its parts.
func leastBytes(v reflect.Value, shape *shape) (size int) {
	switch v.Kind() {
	case reflect.String:
		return v.Len()
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Len() > 0 && v.Type().Elem() == reflect.TypeFor[time.Time]() {
			return v.Len() * len(time.DateTime)
		}
		return v.Len() // one separator for each element
	case reflect.Struct:
		for index := range shape.fields {
			if f := &shape.fields[index]; !f.omittable {
				size += len(f.key) + len(`"":,`)
			}
		}
	}
	return size
}

// eachPart returns the first error of check for the parts of a value that encoding/json writes.
func eachPart(v reflect.Value, check func(reflect.Value) *lossError) *lossError {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return check(v.Elem())
		}
	case reflect.Struct:
		fields := shapeOf(v.Type()).fields
		for index := range fields {
			field := &fields[index]
			// An error means that an embedded pointer is nil.
			if part, err := v.FieldByIndexErr(field.Index); err == nil {
				if loss := check(part); loss != nil {
					return loss.in("." + field.Name)
				}
			}
		}
	case reflect.Map:
		for key, part := range v.Seq2() {
			if loss := cmp.Or(check(key), check(part)); loss != nil {
				return loss.in(keyStep(key))
			}
		}
	case reflect.Slice, reflect.Array:
		if isBytes(v.Type()) {
			return nil
		}
		for index := range v.Len() {
			if loss := check(v.Index(index)); loss != nil {
				return loss.in(indexStep(index))
			}
		}
	}
	return nil
}

func keyStep(key any) string     { return fmt.Sprintf("[%#v]", key) }
func indexStep(index int) string { return fmt.Sprintf("[%d]", index) }

// mayHold reports whether an interface may hold a type.
func mayHold(t reflect.Type, use purpose) bool {
	if use == sent || isDecoded(t) {
		return true
	}
	// Other containers and numbers arrive with the same content. A struct, bytes or a time would not.
	for depth := 0; use == passed && depth < depthMax; depth, t = depth+1, t.Elem() {
		switch {
		case t == reflect.TypeFor[json.RawMessage]():
			return true
		case shapeOf(t).custom || isBytes(t) || t.Kind() == reflect.Struct:
			return false
		case t.Kind() == reflect.Map && t.Key().Kind() != reflect.String:
			return false
		case !hasElements(t):
			return true
		}
	}
	return false
}

// isDecoded reports whether decoding JSON into an interface can produce a type.
func isDecoded(t reflect.Type) bool {
	switch reflect.Zero(t).Interface().(type) {
	case bool, float64, string, []any, map[string]any:
		return true
	}
	return false
}

// checkText returns an error if a key or name cannot be routed or stored.
func checkText(text, what string, bytesMax int) error {
	if text == "" || len(text) > bytesMax || !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return fmt.Errorf("%s must be UTF-8 of 1 to %d bytes without NUL, not %.80q", what, bytesMax, text)
	}
	return nil
}
