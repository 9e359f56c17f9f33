package parti

// This file reports goroutines that change a turn's state after the turn has ended.

import (
	"fmt"
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"
)

// lateWatch looks for late writes in one turn of a method at a time. Go cannot intercept a write,
// so the state must be kept to be looked at again, which would cost too much for every turn.
type lateWatch struct{ busy atomic.Bool }

// lateChecks are the pauses after which a state is looked at.
var lateChecks = [...]time.Duration{50 * time.Millisecond, 250 * time.Millisecond, time.Second, 4 * time.Second}

func (w *lateWatch) begin(state any, in *invocation) {
	if !w.busy.CompareAndSwap(false, true) {
		return
	}
	v := reflect.ValueOf(state).Elem()
	before, details := outlines(v), in.details()
	var check func(count int)
	check = func(count int) {
		for index, now := range outlines(v) {
			if now != before[index] {
				details = append(details, "field", shapeOf(v.Type()).fields[index].Name)
				slog.Error("parti: the state was changed after its turn had ended, and the change is lost", details...)
				count = len(lateChecks)
				break
			}
		}
		if count < len(lateChecks) {
			time.AfterFunc(lateChecks[count], func() { check(count + 1) })
		} else {
			w.busy.Store(false)
		}
	}
	time.AfterFunc(lateChecks[0], func() { check(1) })
}

// outlines returns an outline of each saved field of a struct.
func outlines(v reflect.Value) (each []string) {
	for _, f := range shapeOf(v.Type()).fields {
		part, _ := v.FieldByIndexErr(f.Index)
		each = append(each, outline(part))
	}
	return each
}

// outline describes a value without following its pointers: reading a map while another goroutine
// writes it would end the process.
func outline(v reflect.Value) (text string) {
	switch v.Kind() {
	case reflect.Struct:
		for index := range v.NumField() {
			text += outline(v.Field(index)) + ";"
		}
		return text
	case reflect.Map, reflect.Slice, reflect.String:
		return fmt.Sprint(v.UnsafePointer(), v.Len())
	case reflect.Pointer:
		return fmt.Sprint(v.UnsafePointer())
	case reflect.Interface:
		return fmt.Sprint(v.IsNil())
	case reflect.Array, reflect.Invalid:
		return ""
	}
	return fmt.Sprintf("%#v", v)
}
