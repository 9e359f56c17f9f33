package parti

import (
	"maps"
	"reflect"
	"slices"
	"strconv"
	"testing"
)

func TestAFieldHasTheKeyThatJSONWrites(t *testing.T) {
	for _, tag := range []string{"", "a b", "-,", "€", "°C,string", "a'b", `a-b\c`, `_1"`, "'a b'", "1`", "a,embed", "a\xff"} {
		field := reflect.StructField{Name: "Field", Type: intType, Tag: reflect.StructTag("json:" + strconv.Quote(tag))}
		v := reflect.New(reflect.StructOf([]reflect.StructField{field}))
		written := slices.Collect(maps.Keys(objectOf(show(v.Interface()))))
		if got := shapeOf(v.Type().Elem()).fields[0].key; !slices.Equal(written, []string{got}) {
			t.Errorf("the tag %q gives the key %q, but JSON has %q", tag, got, written)
		}
	}
}

type appendedKey int

func (appendedKey) AppendText(to []byte) ([]byte, error) { return append(to, "appended"...), nil }
func (appendedKey) MarshalText() ([]byte, error)         { return []byte("marshalled"), nil }

func TestAMapHasTheKeysThatJSONWrites(t *testing.T) {
	for _, value := range []any{map[appendedKey]int{1: 1}, map[uint8]int{1: 1}, map[float64]int{1.5: 1}} {
		if got := keyText(reflect.ValueOf(value).MapKeys()[0]); objectOf(show(value))[got] == nil {
			t.Errorf("%s lacks the key %q", show(value), got)
		}
	}
}
