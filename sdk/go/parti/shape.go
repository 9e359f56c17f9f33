package parti

// This file describes how encoding/json treats each type.

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// shape describes a type without its parts.
type shape struct {
	marshals, pointerMarshals bool    // the type, or a pointer to it, encodes itself
	unmarshals                bool    // a pointer to the type decodes itself
	custom                    bool    // any of the three
	fields                    []field // with those of embedded structs
	extra                     []int   // the index of the Extra that it embeds, or nil
	loss                      *lossError
	irregular                 bool      // a struct whose fields may come back equal although it does not
	isTime                    bool      // a struct that converts to time.Time
	compared                  []int     // the fields of a struct that differ compares
	equality                  *equality // of a custom type, or nil
}

// field is a field of a struct that encoding/json writes.
type field struct {
	reflect.StructField
	key       string // its name in JSON
	omittable bool   // JSON may lack it
}

var shapes, plainTypes sync.Map

var (
	timeType   = reflect.TypeFor[time.Time]()
	numberType = reflect.TypeFor[json.Number]()
	stringType = reflect.TypeFor[string]()
	intType    = reflect.TypeFor[int]()
	floatType  = reflect.TypeFor[float64]()
	boolType   = reflect.TypeFor[bool]()
	scalar     shape
)

func shapeOf(t reflect.Type) *shape {
	if t == stringType || t == intType || t == floatType || t == boolType {
		return &scalar // most parts of a value, for which the lookup would cost more than their JSON
	}
	if known, ok := shapes.Load(t); ok {
		return known.(*shape)
	}
	pointer := reflect.PointerTo(t)
	s := &shape{marshals: marshals(t), pointerMarshals: marshals(pointer), unmarshals: unmarshals(pointer)}
	if t == numberType {
		s = &shape{} // its methods only write and read the literal
	}
	switch t.Kind() {
	case reflect.Struct:
		s.addFields(t, nil, false)
		s.isTime, s.compared = t.ConvertibleTo(timeType), comparedFields(t)
	case reflect.Pointer:
		s.marshals = false // the method is found at the value to which it points
	case reflect.Interface:
		if s.marshals = false; t.NumMethod() > 0 {
			s.loss = lossy("the interface "+t.String(), "use a concrete type")
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		s.loss = lossy("a "+t.String(), "use plain data")
	}
	if s.custom = s.marshals || s.pointerMarshals || s.unmarshals; s.custom {
		s.equality = equalityOf(t)
	}
	shapes.Store(t, s)
	return s
}

func marshals(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) ||
		t.Implements(reflect.TypeFor[jsonv2.MarshalerTo]()) ||
		marshalsText(t)
}

func marshalsText(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) ||
		t.Implements(reflect.TypeFor[encoding.TextAppender]())
}

// mayBeKey reports whether the keys of a map may have a type: a string, an integer or one with a text.
func mayBeKey(t reflect.Type) bool {
	zero := reflect.Zero(t)
	return t.Kind() == reflect.String || zero.CanInt() || zero.CanUint() || marshalsText(t)
}

func unmarshals(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		t.Implements(reflect.TypeFor[jsonv2.UnmarshalerFrom]()) ||
		t.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// encodesItself reports whether encoding/json calls a method of v, which has this shape.
func (s *shape) encodesItself(v reflect.Value) bool {
	return s.marshals || s.pointerMarshals && v.CanAddr()
}

func (s *shape) addFields(t reflect.Type, index []int, behindPointer bool) {
	for position := 0; position < t.NumField() && s.loss == nil; position++ {
		f := t.Field(position)
		f.Index = append(slices.Clone(index), position)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		name = usedName(name)
		inner := f.Type
		if inner.Kind() == reflect.Pointer && f.IsExported() {
			inner = inner.Elem()
		}
		switch {
		case f.Tag.Get("json") == "-" || f.Name == "_":
		case inner == extraType && (!f.Anonymous || name != "" || inner != f.Type || behindPointer):
			s.loss = &lossError{"." + f.Name, "must be embedded as parti.Extra, without a name, a tag or a pointer"}
		case inner == extraType:
			if s.extra == nil {
				s.extra = f.Index
			}
		case f.Anonymous && name == "" && inner.Kind() == reflect.Struct && len(index) < depthMax:
			pointer := reflect.PointerTo(inner)
			s.irregular = s.irregular || inner != f.Type || marshals(pointer) || unmarshals(pointer)
			s.addFields(inner, f.Index, behindPointer || inner != f.Type)
		case !f.IsExported():
			s.loss = lossy("unexported", "export it, or tag it `json:\"-\"`").in("." + f.Name)
		case name == "" && slices.Contains(strings.Split(options, ","), "embed"):
			s.loss = &lossError{"." + f.Name, "has the tag option embed, which is not supported: remove it, or embed a struct in Go"}
		case s.field(cmp.Or(name, f.Name)) != nil:
			s.loss = lossy("a second field of its name", "rename it").in("." + f.Name)
		default:
			omittable := behindPointer || strings.Contains(options, "omit")
			s.irregular = s.irregular || omitsIrregularly(f.Type, options)
			s.fields = append(s.fields, field{f, cmp.Or(name, f.Name), omittable})
		}
	}
}

// usedName returns what encoding/json uses of the name in a tag. Of a name with a quote or a
// backslash, that is the identifier at its start.
func usedName(name string) string {
	if !strings.ContainsAny(name, "\\'\"`") {
		return string([]rune(name)) // with U+FFFD for each byte that is not UTF-8
	}
	if unicode.IsNumber([]rune(name)[0]) {
		return ""
	}
	return name[:strings.IndexFunc(name, func(r rune) bool {
		return r != '_' && !unicode.IsLetter(r) && !unicode.IsNumber(r)
	})]
}

// field returns the field with a name in JSON, or nil.
func (s *shape) field(key string) *field {
	if index := slices.IndexFunc(s.fields, func(f field) bool { return f.key == key }); index >= 0 {
		return &s.fields[index]
	}
	return nil
}

func hasElements(t reflect.Type) bool {
	return slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, t.Kind())
}

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && !shapeOf(t.Elem()).custom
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
	if hasElements(t) {
		return checkType(t.Elem(), seen)
	}
	for _, field := range shape.fields {
		if loss := checkType(field.Type, seen); loss != nil {
			return loss.in("." + field.Name)
		}
	}
	return nil
}

// isPlain reports whether all values of a type that pass checkValue come back equal, so that they
// need not be read back.
func isPlain(t reflect.Type) bool {
	known, ok := plainTypes.Load(t)
	if !ok {
		known = t == reflect.TypeFor[None]() || hasOnlyPlainParts(t, map[reflect.Type]bool{})
		plainTypes.Store(t, known)
	}
	return known.(bool)
}

func hasOnlyPlainParts(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return true
	}
	seen[t] = true
	switch kind := t.Kind(); {
	case shapeOf(t).custom, t == numberType, kind == reflect.Pointer, kind == reflect.Interface:
		return false
	case kind == reflect.Map && !hasOnlyPlainParts(t.Key(), seen):
		return false
	case hasElements(t):
		return hasOnlyPlainParts(t.Elem(), seen)
	}
	return !slices.ContainsFunc(shapeOf(t).fields, func(f field) bool {
		return f.omittable && !omitsOnlyEmpty(f) || !hasOnlyPlainParts(f.Type, seen)
	})
}

// omitsOnlyEmpty reports whether neither an IsZero method nor an embedded pointer omits a field.
func omitsOnlyEmpty(f field) bool {
	_, decides := reflect.PointerTo(f.Type).MethodByName("IsZero")
	return !decides && len(f.Index) == 1
}
