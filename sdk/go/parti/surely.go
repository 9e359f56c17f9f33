package parti

// This file recognizes the usual values that come back from JSON unchanged, so that they need not be
// read back. It never refuses a value: readback.go decides about all others.

import (
	"reflect"
	"strings"
	"time"
)

// surelyKept reports whether a value that has passed checkValue and was encoded is known to come back
// equal, and to be encoded the same way again.
func surelyKept(v reflect.Value, use purpose) bool {
	t := v.Type()
	if t == timeType {
		moment := timeOf(v)
		_, offset := moment.Zone()
		return offset%60 == 0 && losesZone(moment, use) == nil // JSON has whole minutes
	}
	if shape := shapeOf(t); shape.custom || shape.irregular || t == numberType {
		return false
	}
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return true
		}
		// What is written as null or omitted comes back as a nil pointer.
		if to := v.Elem(); mayBeNull(to.Kind()) || to.Type() == timeType && timeOf(to).IsZero() {
			return false
		}
	case reflect.Interface:
		if held := v.Elem(); !v.IsNil() && (!isDecoded(held.Type()) || mayBeNull(held.Kind()) && held.IsNil()) {
			return false
		}
	case reflect.Map:
		if !v.IsNil() && (shapeOf(t.Key()).custom || mayBeNull(t.Key().Kind())) {
			return false
		}
	case reflect.Struct, reflect.Slice, reflect.Array:
	default:
		return true
	}
	return eachPart(v, func(part reflect.Value) *lossError {
		if surelyKept(part, use) {
			return nil
		}
		return unsure
	}) == nil
}

var unsure = new(lossError) // ends the search

func mayBeNull(kind reflect.Kind) bool {
	return kind == reflect.Pointer || kind == reflect.Interface || kind == reflect.Slice || kind == reflect.Map
}

// timeOf returns a value whose type converts to time.Time.
func timeOf(v reflect.Value) time.Time {
	if v.Type() == timeType && v.CanAddr() {
		return *v.Addr().Interface().(*time.Time) // without an allocation
	}
	return v.Convert(timeType).Interface().(time.Time)
}

// omitsIrregularly reports whether the options of a tag may omit a value that holds data, or write one
// that would be omitted after it was read. surelyKept examines each time itself.
func omitsIrregularly(t reflect.Type, options string) bool {
	if !strings.Contains(options, "omitzero") || t == timeType || t == reflect.PointerTo(timeType) {
		return false
	}
	_, decides := t.MethodByName("IsZero")
	_, pointerDecides := reflect.PointerTo(t).MethodByName("IsZero")
	return decides || pointerDecides || t.Kind() == reflect.Struct || t.Kind() == reflect.Array
}
