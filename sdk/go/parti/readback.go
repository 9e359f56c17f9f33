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
	return compareDecoded(v, data, use)
}

// compareDecoded returns the first part of a value that its JSON does not restore.
func compareDecoded(v reflect.Value, data []byte, use purpose) *lossError {
	decoded := reflect.New(v.Type())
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
	t, moment := a.Type(), reflect.TypeFor[time.Time]()
	switch {
	case t.Kind() == reflect.Struct && t.ConvertibleTo(moment):
		return c.differInTime(a.Convert(moment).Interface().(time.Time), b.Convert(moment).Interface().(time.Time)), true
	case t == reflect.TypeFor[json.RawMessage]():
		return unless(bytes.Equal(show(a.Interface()), show(b.Interface())), a), true
	case t == reflect.TypeFor[json.Number]():
		return unless(cmp.Or(a.String(), "0") == b.String(), a), true
	case !shapeOf(t).custom:
		return nil, false
	}
	a, b = addressable(a), addressable(b)
	for _, other := range []reflect.Value{b, b.Addr()} {
		for name, want := range map[string]any{"Equal": true, "Cmp": 0} {
			signature := reflect.FuncOf([]reflect.Type{other.Type()}, []reflect.Type{reflect.TypeOf(want)}, false)
			if method := a.Addr().MethodByName(name); method.IsValid() && method.Type() == signature {
				return unless(method.Call([]reflect.Value{other})[0].Interface() == want, a), true
			}
		}
	}
	return nil, false
}

// differInTime compares instants. JSON has only the offset, so a zone whose offset varies is lost.
// The local zone passes, because time.Now returns it.
func (c *comparison) differInTime(a, b time.Time) *lossError {
	if start, end := a.ZoneBounds(); c.use != sent && a.Location() != time.Local && !(start.IsZero() && end.IsZero()) {
		return lossy("a time in the zone "+a.Location().String(), "use UTC(), and keep the zone's name in a string")
	}
	return unless(a.Equal(b), reflect.ValueOf(a))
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
	for index := range a.NumField() {
		if f := a.Type().Field(index); f.Name != "_" && f.Type != extraType && f.Tag.Get("json") != "-" {
			if loss := c.differ(readable(a.Field(index)), readable(b.Field(index))); loss != nil {
				return loss.in("." + f.Name)
			}
		}
	}
	return nil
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
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
