package parti

// This file decodes what was encoded and compares the two, because a type that encodes itself may
// lose anything: a struct that embeds a time.Time writes only the time.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"time"
)

// readBack encodes and decodes a value, and returns the first part that fails or changes.
func readBack(v reflect.Value, use purpose) *lossError {
	source := v
	if v.CanAddr() {
		source = v.Addr() // as in its container, so that methods of the pointer are found
	}
	data, err := marshal(source.Interface())
	if err != nil {
		return locate(v, use, &lossError{problem: "cannot be written as JSON: " + err.Error()})
	}
	return compareDecoded(v, data, reflect.New(v.Type()), use)
}

// compareDecoded reads the JSON of a value into the pointer decoded, and returns the first part that
// it does not restore.
func compareDecoded(v reflect.Value, data []byte, decoded reflect.Value, use purpose) *lossError {
	err := json.Unmarshal(data, decoded.Interface())
	if err == nil {
		return differ(v, decoded.Elem(), use)
	}
	if shape := shapeOf(v.Type()); use == sent && !shape.unmarshals {
		// A type that only encodes itself is meant for a receiver with another type. One with
		// the same type gets this error, so nothing changes silently.
		return locate(v, use, nil)
	}
	return locate(v, use, &lossError{problem: "cannot be read again: " + err.Error()})
}

// locate returns the error of the first part of a value that has one, or else that of the whole.
func locate(v reflect.Value, use purpose, whole *lossError) *lossError {
	if shapeOf(v.Type()).custom {
		return whole
	}
	return cmp.Or(eachPart(v, func(part reflect.Value) *lossError { return readBack(part, use) }), whole)
}

// differ returns the first part of a that is different in b. A nil slice or map equals an empty
// one, fields tagged `json:"-"` are skipped, and a type that encodes itself may have a method Equal
// or Cmp that decides.
func differ(a, b reflect.Value, use purpose) *lossError {
	return (&comparison{use: use}).differ(a, b)
}

type comparison struct {
	use     purpose
	visited map[visit]bool // the unexported fields of a type that encodes itself may form a cycle
}

type visit struct {
	reflect.Type
	a, b uintptr
}

func changed(a reflect.Value) *lossError {
	const remedy = "use a type whose JSON holds all of its data"
	return &lossError{problem: fmt.Sprintf("would come back as a different %s: %s", a.Type(), remedy)}
}

func (c *comparison) differ(a, b reflect.Value) *lossError {
	if loss, decided := c.differByType(a, b); decided {
		return loss
	}
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		return c.differBehind(a, b)
	case reflect.Struct:
		return c.differInFields(addressable(a), addressable(b))
	case reflect.Slice, reflect.Array, reflect.Map:
		return c.differInElements(a, b)
	case reflect.Func, reflect.Chan: // not data
		return nil
	}
	return unless(a.Equal(b), a)
}

func unless(equal bool, a reflect.Value) *lossError {
	if equal {
		return nil
	}
	return changed(a)
}

// differByType compares the types that have several representations of one value.
func (c *comparison) differByType(a, b reflect.Value) (loss *lossError, decided bool) {
	t := a.Type()
	shape := shapeOf(t)
	switch {
	case shape.isTime:
		return c.differInTime(timeOf(a), timeOf(b)), true
	case t == reflect.TypeFor[json.RawMessage]():
		return unless(bytes.Equal(show(a.Interface()), show(b.Interface())), a), true
	case t == numberType:
		return unless(cmp.Or(a.String(), "0") == b.String(), a), true
	case shape.equality == nil:
		return nil, false
	}
	if b = addressable(b); shape.equality.takesPointer {
		b = b.Addr()
	}
	result := shape.equality.method.Call([]reflect.Value{addressable(a).Addr(), b})[0]
	return unless(result.Interface() == shape.equality.want, a), true
}

// equality is the method Equal or Cmp of a pointer, and its result for equal values.
type equality struct {
	method       reflect.Value
	takesPointer bool
	want         any
}

// equalityOf returns the method that compares two values of a type, or nil.
func equalityOf(t reflect.Type) *equality {
	pointer := reflect.PointerTo(t)
	for _, other := range []reflect.Type{t, pointer} {
		for name, want := range map[string]any{"Equal": true, "Cmp": 0} {
			signature := reflect.FuncOf([]reflect.Type{pointer, other}, []reflect.Type{reflect.TypeOf(want)}, false)
			if method, found := pointer.MethodByName(name); found && method.Type == signature {
				return &equality{method.Func, other == pointer, want}
			}
		}
	}
	return nil
}

func (c *comparison) differInTime(a, b time.Time) *lossError {
	if loss := losesZone(a, c.use); loss != nil || a.Equal(b) {
		return loss
	}
	return changed(reflect.ValueOf(a))
}

// losesZone returns an error for a zone whose offset varies, because JSON has only the offset. The
// local zone passes, because time.Now returns it.
func losesZone(a time.Time, use purpose) *lossError {
	if start, end := a.ZoneBounds(); use != sent && a.Location() != time.Local && !(start.IsZero() && end.IsZero()) {
		return lossy("a time in the zone "+a.Location().String(), "use UTC(), and keep the zone's name in a string")
	}
	return nil
}

func (c *comparison) differBehind(a, b reflect.Value) *lossError {
	switch {
	case a.IsNil():
		return unless(b.IsNil(), a)
	case a.Kind() == reflect.Interface && (b.IsNil() || a.Elem().Type() != b.Elem().Type()):
		if c.use == saved {
			return changed(a.Elem())
		}
		return readBack(a.Elem(), sent) // checkValue has decided which types it may hold
	case b.IsNil():
		return lossy("a pointer to an empty value that is written as null or omitted", "use nil")
	case a.Kind() == reflect.Pointer:
		pair := visit{a.Type(), a.Pointer(), b.Pointer()}
		if pair.a == pair.b || c.visited[pair] {
			return nil
		}
		if c.visited == nil {
			c.visited = map[visit]bool{}
		}
		c.visited[pair] = true
	}
	return c.differ(a.Elem(), b.Elem())
}

func (c *comparison) differInFields(a, b reflect.Value) *lossError {
	for _, index := range shapeOf(a.Type()).compared {
		if loss := c.differ(readable(a.Field(index)), readable(b.Field(index))); loss != nil {
			return loss.in("." + a.Type().Field(index).Name)
		}
	}
	return nil
}

func comparedFields(t reflect.Type) (indexes []int) {
	for index := range t.NumField() {
		if f := t.Field(index); f.Name != "_" && f.Type != extraType && f.Tag.Get("json") != "-" {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

func (c *comparison) differInElements(a, b reflect.Value) *lossError {
	switch {
	case a.Len() != b.Len():
		return changed(a)
	case isBytes(a.Type()):
		return unless(bytes.Equal(a.Bytes(), b.Bytes()), a)
	case a.Kind() == reflect.Map:
		for key, part := range a.Seq2() {
			other := b.MapIndex(key)
			if !other.IsValid() {
				return lossy("a key that would not be found again", "use strings or integers").in(keyStep(key))
			}
			if loss := c.differ(part, other); loss != nil {
				return loss.in(keyStep(key))
			}
		}
		return nil
	}
	for index := range a.Len() {
		if loss := c.differ(a.Index(index), b.Index(index)); loss != nil {
			return loss.in(indexStep(index))
		}
	}
	return nil
}

// addressable returns v, or a copy of it that has an address.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// readable returns an addressable field whose methods can be called although it is unexported.
func readable(field reflect.Value) reflect.Value {
	if field.CanSet() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
