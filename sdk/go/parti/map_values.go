package parti

// This file finds what a method has changed in the values of its maps, when it has returned.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// fetchedValue is the value of an entry that a call has read. Its data is the JSON at that time.
type fetchedValue struct {
	document
	name    string
	saved   json.RawMessage // only if it has unknown fields, like records
	records []*record
}

// finalValue is a value that a map has at the end of a turn.
type finalValue struct {
	document
	of      *openMap
	key     string
	fetched *fetchedValue // nil if the turn has assigned it
}

// finalValues ends a turn's use of its maps, and encodes their values without unknown fields.
func (in *invocation) finalValues() (values []*finalValue, err error) {
	in.mutex.Lock()
	defer in.mutex.Unlock()
	if in.fault != nil {
		return nil, in.fault
	}
	for _, o := range in.maps { // an entry that was replaced unread may have unknown fields
		if err = o.lookUpChanged(func(slot *mapSlot) bool { return slot.pointer != nil && holdsStructs(o.valueType) }); err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", o.title(), err)
		}
	}
	in.ended = true
	for _, o := range in.maps {
		for key, slot := range o.slots {
			if slot.pointer == nil {
				continue
			}
			value := &finalValue{document: o.document(key, slot.pointer), of: o, key: key}
			if !slot.changed {
				value.fetched, value.data = slot.fetched, slot.fetched.data
			}
			if slot.changed || !bytes.Equal(jsonOf(slot.pointer), value.data) {
				if value.data, err = encode(slot.pointer, o.nameOf(key), saved); err != nil {
					return nil, err
				}
			}
			values = append(values, value)
		}
	}
	return values, nil
}

// hasUnknownEntries reports whether a fetched value has fields that this code does not declare.
func (in *invocation) hasUnknownEntries() bool {
	return slices.ContainsFunc(in.fetched, func(value *fetchedValue) bool { return value.records != nil })
}

// withFetched adds the structs of the fetched values, as they were read, to those of a loaded state.
func (in *invocation) withFetched(state []*record) []*record {
	for _, value := range in.fetched {
		records := value.records
		if records == nil {
			copied := value.document
			copied.pointer = reflect.New(reflect.TypeOf(value.pointer).Elem()).Interface()
			_ = json.Unmarshal(value.data, copied.pointer)
			if records = copied.records(); records != nil && records[0].address == copied.pointer {
				records[0].address = value.pointer
			}
		}
		state = append(state, below(state[0], records)...)
	}
	return state
}

// addMapChanges puts the changes of a turn that has ended into its answer.
func (in *invocation) addMapChanges(done *answer, values []*finalValue) error {
	for name, o := range in.maps {
		if o.cleared {
			done.Clear = append(done.Clear, name)
		}
		for key, slot := range o.slots {
			if slot.changed && slot.pointer == nil && (slot.wasSaved || !slot.read) {
				done.Delete = with(done.Delete, name, append(done.Delete[name], key))
			}
		}
		in.writtenBytes += len(done.Delete[name]) * rowBytes
	}
	for _, value := range values {
		if value.isUnchanged() {
			continue
		}
		o, size := value.of, entryBytes(value.of.name, value.data)
		if size > entryBytesMax {
			return fmt.Errorf("%s has %d bytes, and the limit is %d: divide it among several keys", o.nameOf(value.key), size, entryBytesMax)
		}
		if err := in.countWritten(size+rowBytes, "change", o.title()); err != nil {
			return err
		}
		if !isPlain(o.valueType) {
			if _, err := decodeEntry(value.data, reflect.New(o.valueType).Interface(), o.title(), entryStep(value.key), true); err != nil {
				return fmt.Errorf("the entry could not be read again: %w", err)
			}
		}
		done.Set = with(done.Set, o.name, with(done.Set[o.name], value.key, value.data))
	}
	return nil
}

func (v *finalValue) isUnchanged() bool {
	if v.fetched != nil && v.fetched.saved != nil {
		return sameJSON(v.data, v.fetched.saved)
	}
	return v.fetched != nil && bytes.Equal(v.data, v.fetched.data)
}

// checkValuesUnchanged returns an error if a shared method has edited a value of a map.
func (in *invocation) checkValuesUnchanged() error {
	in.mutex.Lock()
	defer in.mutex.Unlock()
	for _, value := range in.fetched {
		if !hasJSON(value.pointer, value.data) {
			return fmt.Errorf("the method is shared and changed %s: change it in a turn", value.name)
		}
	}
	return nil
}
