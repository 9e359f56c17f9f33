package parti

// This file has a map as one run of a method sees it. Every function needs the invocation's mutex.

import (
	"fmt"
	"reflect"
	"strings"
)

// mapSize is a saved map in a line.
type mapSize struct {
	Count int `json:"count"`
}

// mapRead asks the host for Keys, or else for a page. A page names the turn's own changes, so that
// only the host sorts keys.
type mapRead struct {
	Map    string   `json:"map"`
	Keys   []string `json:"keys,omitempty"`
	Prefix string   `json:"prefix,omitempty"`
	After  string   `json:"after,omitempty"`
	Before string   `json:"before,omitempty"`
	Limit  int      `json:"limit,omitempty"`
	Clear  bool     `json:"clear,omitempty"`
	Set    []string `json:"set,omitempty"`
	Delete []string `json:"delete,omitempty"`
}

type openMap struct {
	*mapCode
	in          *invocation
	slots       map[string]*mapSlot
	savedCount  int
	cleared     bool
	changeCount int
}

// mapSlot is a key that a call has used.
type mapSlot struct {
	pointer  any  // nil if the key has no entry, or has not been read
	changed  bool // the turn has set or deleted it
	read     bool // wasSaved is known
	wasSaved bool // it had an entry before the turn
	fetched  *fetchedValue
}

// open returns a map of the running method. It panics for a map of another kind.
func (in *invocation) open(m *mapCode) *openMap {
	saved, found := in.line.Maps[m.name]
	if !found || in.line.Kind != m.kind {
		panic(fmt.Sprintf("parti: %s cannot use the map %s", in.title(), m.title()))
	}
	if in.maps[m.name] == nil {
		in.maps = with(in.maps, m.name, &openMap{mapCode: m, in: in, slots: map[string]*mapSlot{}, savedCount: saved.Count})
	}
	return in.maps[m.name]
}

func (o *openMap) getMany(keys []string, yield func(key string, pointer any)) error {
	var unknown []string
	for _, key := range keys {
		slot, err := o.slot(key)
		if err != nil {
			return err
		}
		if !slot.changed && !slot.read {
			unknown = append(unknown, key)
		}
	}
	if err := o.lookUp(unknown); err != nil {
		return err
	}
	for _, key := range keys {
		if pointer := o.slots[key].pointer; pointer != nil {
			yield(key, pointer)
		}
	}
	return nil
}

func (o *openMap) page(wanted mapRead, yield func(key string, pointer any)) error {
	if wanted.Limit < 1 || wanted.Limit > pageMax {
		return fmt.Errorf("the Limit of a page must be 1 to %d, not %d: pass the last key as After to read the next page", pageMax, wanted.Limit)
	}
	for _, bound := range []string{wanted.Prefix, wanted.After, wanted.Before} {
		if err := checkMapKey(bound); bound != "" && err != nil {
			return err
		}
	}
	read, seen := wanted, o.changeCount
	read.Clear = o.cleared
	for key, slot := range o.slots {
		switch {
		case !slot.changed || !strings.HasPrefix(key, read.Prefix):
		case slot.pointer == nil:
			read.Delete = append(read.Delete, key)
		default:
			read.Set = append(read.Set, key)
		}
	}
	found, err := o.fetch(read)
	if err != nil {
		return err
	}
	if seen != o.changeCount { // by another goroutine
		return o.page(wanted, yield)
	}
	for _, each := range found {
		yield(each.Key, o.slots[each.Key].pointer)
	}
	return nil
}

func (o *openMap) count() (int, error) {
	if err := o.lookUpChanged(func(*mapSlot) bool { return true }); err != nil {
		return 0, err
	}
	count := o.savedCount
	for _, slot := range o.slots {
		if slot.changed && slot.pointer != nil {
			count++
		}
		if slot.changed && slot.wasSaved {
			count--
		}
	}
	return count, nil
}

// set sets a key, or deletes it for nil.
func (o *openMap) set(key string, pointer any) error {
	slot, err := o.slot(key)
	if err == nil {
		slot.pointer, slot.changed = pointer, true
		o.changeCount++
	}
	return err
}

func (o *openMap) clear() {
	for key := range o.slots {
		o.slots[key] = &mapSlot{read: true}
	}
	o.savedCount, o.cleared = 0, true
	o.changeCount++
}

// lookUpChanged reads the entries that the turn has replaced unread, if they matter.
func (o *openMap) lookUpChanged(matters func(*mapSlot) bool) error {
	for {
		var unread []string
		for key, slot := range o.slots {
			if slot.changed && !slot.read && matters(slot) {
				unread = append(unread, key)
			}
		}
		if err := o.lookUp(unread); unread == nil || err != nil {
			return err
		}
	}
}

func (o *openMap) lookUp(keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	if _, err := o.fetch(mapRead{Map: o.name, Keys: keys}); err != nil {
		return err
	}
	for _, key := range keys {
		o.slots[key].read = true
	}
	return nil
}

// fetch reads entries without the mutex, and keeps those that the call has not read or cleared.
func (o *openMap) fetch(read mapRead) ([]entry, error) {
	o.in.mutex.Unlock()
	found, err := o.in.dispatcher.backend.readMap(o.in.ctx, o.in.line, read)
	o.in.mutex.Lock()
	for index := 0; err == nil && index < len(found); index++ {
		err = o.keep(found[index])
	}
	return found, err
}

func (o *openMap) keep(saved entry) error {
	slot, err := o.slot(saved.Key)
	if err != nil || slot.read || saved.Value == nil {
		return err
	}
	if err = o.touch(entryBytes(o.name, saved.Value)); err != nil {
		return err
	}
	if !slot.changed {
		if slot.fetched, err = o.load(saved); err != nil {
			return err
		}
		slot.pointer = slot.fetched.pointer
	} else if slot.pointer != nil && holdsStructs(o.valueType) && !o.needsUpgrade(saved) {
		_, _ = o.load(saved) // for its unknown fields; an unreadable entry can be replaced
	}
	slot.read, slot.wasSaved = true, true
	return nil
}

func (o *openMap) needsUpgrade(saved entry) bool {
	return o.upgrade != nil && saved.Version < o.in.version()
}

// load decodes an entry, and adds it to the values that the call has fetched.
func (o *openMap) load(saved entry) (_ *fetchedValue, err error) {
	value := &fetchedValue{document: o.document(saved.Key, reflect.New(o.valueType).Interface()), name: o.nameOf(saved.Key)}
	hasUnknown := false
	if o.needsUpgrade(saved) {
		value.pointer, err = o.upgrade(saved.Value, saved.Version)
	} else {
		hasUnknown, err = decodeEntry(saved.Value, value.pointer, o.title(), entryStep(saved.Key), o.in.mode.writes())
	}
	if err != nil {
		return nil, err
	}
	if value.data = jsonOf(value.pointer); hasUnknown {
		value.saved, value.records = saved.Value, noteUnknownAt(value.pointer, saved.Value, value.at)
	}
	o.in.fetched = append(o.in.fetched, value)
	return value, nil
}

// document returns a value with its position, as if the map were a field of the state.
func (o *openMap) document(key string, pointer any) document {
	return document{pointer: pointer, at: record{place: fmt.Sprintf(".%x{%x}", o.name, key), field: "." + o.name + "[*]"}}
}

func (o *openMap) slot(key string) (*mapSlot, error) {
	if o.slots[key] == nil {
		if err := checkMapKey(key); err != nil {
			return nil, err
		}
		if err := o.touch(rowBytes); err != nil {
			return nil, err
		}
		o.slots[key] = &mapSlot{read: o.savedCount == 0}
	}
	return o.slots[key], nil
}

func (o *openMap) touch(size int) error {
	if o.in.touchedBytes+size > readBytesMax {
		const format = "with %s, the entries of maps that this call uses exceed %d bytes if each counts %d more: continue in another call"
		return fmt.Errorf(format, o.title(), readBytesMax, rowBytes)
	}
	o.in.touchedBytes += size
	return nil
}

func checkMapKey(key string) error { return checkText(key, "the key of a map", nameBytesMax) }
