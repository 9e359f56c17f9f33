package parti

// This file has maps: the dictionaries of an entity whose entries are saved apart from its state.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

const (
	entryBytesMax = 128 << 10
	pageDefault   = 100
	pageMax       = 1000
)

// Map has values of the type V by key, for each entity of a kind. A turn costs what it uses,
// whatever the map's size. A key is UTF-8 of 1 to 512 bytes without NUL.
//
// Within one call, each key has one pointer. A fetched or assigned value is saved as it is when the
// turn returns, so it can be edited in place, and must not be kept for another call. A shared method
// sees the map as of the same commit as the state, and fails if it edits a value.
type Map[V any] struct{ code *mapCode }

// MapEntry is a key of a [Map] with its value.
type MapEntry[V any] struct {
	Key   string
	Value *V
}

// Range selects the keys of a page. They are ordered by their bytes, as Go compares strings.
type Range struct {
	// Prefix selects the keys that begin with it.
	Prefix string
	// After and Before exclude the keys up to the first and from the second on, unless they are empty.
	After, Before string
	// Limit is at most 1,000, and 100 if it is zero.
	Limit int
}

// mapCode is a Map of any type.
type mapCode struct {
	kind, name string
	valueType  reflect.Type
	upgrade    func(saved json.RawMessage, version int) (pointer any, err error)
}

// NewMap adds a map to a kind. If a saved state has a Go map of that name, its items become the
// entries. NewMap panics if JSON would lose a field of V.
func NewMap[V, S any](kind *Kind[S], name string) *Map[V] {
	checkEntries[V](kind, "map", name)
	if strings.Contains(name, ".") {
		panic(fmt.Sprintf(`parti: the map %q of %s contains ".": rename it`, name, kind.name))
	}
	m := &Map[V]{&mapCode{kind: kind.name, name: name, valueType: reflect.TypeFor[V]()}}
	kind.maps = with(kind.maps, name, m.code)
	kind.addPlacesOfMaps()
	return m
}

// WithUpgrade sets the function that converts an entry which an older version of the kind saved,
// each time it is read. It returns m.
func (m *Map[V]) WithUpgrade(upgrade func(saved json.RawMessage, version int) (V, error)) *Map[V] {
	m.code.upgrade = func(saved json.RawMessage, version int) (any, error) {
		value, err := upgrade(saved, version)
		return &value, err
	}
	return m
}

// Get returns the value of a key, or nil if it has none.
func (m *Map[V]) Get(c AnyContext, key string) (*V, error) {
	found, err := m.GetMany(c, key)
	return found[key], err
}

// GetMany returns those of the keys that have a value, with one request.
func (m *Map[V]) GetMany(c AnyContext, keys ...string) (map[string]*V, error) {
	found := map[string]*V{}
	err := m.code.read(c, func(o *openMap) error {
		return o.getMany(keys, func(key string, pointer any) { found[key] = pointer.(*V) })
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}

// Page returns entries in the order of their keys. It has fewer than the limit only if no more
// match. To read the next page, pass the last key as After.
func (m *Map[V]) Page(c AnyContext, keys Range) (page []MapEntry[V], err error) {
	read := mapRead{Map: m.code.name, Prefix: keys.Prefix, After: keys.After, Before: keys.Before, Limit: cmp.Or(keys.Limit, pageDefault)}
	err = m.code.read(c, func(o *openMap) error {
		return o.page(read, func(key string, pointer any) { page = append(page, MapEntry[V]{key, pointer.(*V)}) })
	})
	return page, err
}

// Count returns the number of entries, without reading them.
func (m *Map[V]) Count(c AnyContext) (count int, err error) {
	err = m.code.read(c, func(o *openMap) error {
		count, err = o.count()
		return err
	})
	return count, err
}

// Set sets the value of a key. A wrong key, or a value that cannot be saved, fails the turn when it
// returns.
func (m *Map[V]) Set(t AnyTurn, key string, value *V) {
	m.code.change(t, func(o *openMap) error {
		if value == nil {
			return fmt.Errorf("the value of %s is nil: use Delete", o.nameOf(key))
		}
		return o.set(key, value)
	})
}

// Delete deletes the entry of a key, if there is one.
func (m *Map[V]) Delete(t AnyTurn, key string) {
	m.code.change(t, func(o *openMap) error { return o.set(key, nil) })
}

// Clear deletes all entries, at a cost that does not depend on their number.
func (m *Map[V]) Clear(t AnyTurn) {
	m.code.change(t, func(o *openMap) error {
		o.clear()
		return nil
	})
}

func (m *mapCode) title() string { return m.kind + "." + m.name }

func (m *mapCode) nameOf(key string) string { return m.title() + entryStep(key) }

func entryStep(key string) string { return fmt.Sprintf("[%.80q]", key) }

// read runs work with the invocation's mutex.
func (m *mapCode) read(c AnyContext, work func(*openMap) error) error {
	in := c.running()
	in.mutex.Lock()
	defer in.mutex.Unlock()
	err := in.ctx.Err()
	if o := in.open(m); err == nil {
		err = work(o)
	}
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", m.title(), err)
	}
	return nil
}

// change runs work with the invocation's mutex. Its error fails the turn.
func (m *mapCode) change(t AnyTurn, work func(*openMap) error) {
	in := t.recorder()
	in.record(nil, func() { in.fault = cmp.Or(in.fault, work(in.open(m))) })
}

// outdatedKeys is the optional argument of a conversion: by map, the keys of older entries.
type outdatedKeys map[string][]string

func (k *outdatedKeys) decodeList(list []json.RawMessage) error {
	if len(list) == 0 {
		return nil
	}
	return json.Unmarshal(list[0], k)
}

// rewrite sets those entries, so that they are saved in today's version.
func (k outdatedKeys) rewrite(c AnyContext, maps map[string]*mapCode) (err error) {
	for name, keys := range k {
		err = cmp.Or(err, maps[name].read(c, func(o *openMap) error {
			return o.getMany(keys, func(key string, _ any) { o.slots[key].changed = true })
		}))
	}
	return err
}
