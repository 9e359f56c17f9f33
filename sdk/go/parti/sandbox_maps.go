package parti

// This file keeps the entries of a map in a sandbox, ordered by their keys as in a database.

import (
	"context"
	"maps"
	"slices"
	"strings"
)

type savedMap struct {
	entries []entry // replaced and never changed
	version int     // of the last code that declared the map and saved the entity
}

// changeMap sets and deletes entries. The caller has cloned r.maps.
func (r *savedEntity) changeMap(name string, set fields, deleted []string, version int, kind *code) {
	if old, exists := r.maps[name]; exists || len(set) > 0 {
		r.maps = with(r.maps, name, savedMap{changedEntries(old.entries, set, deleted, version), kind.version})
	}
}

// changedEntries returns sorted entries after some were set and others deleted.
func changedEntries(entries []entry, set fields, deleted []string, version int) []entry {
	if len(set)+len(deleted) == 0 {
		return entries
	}
	keys := slices.AppendSeq(slices.Clone(deleted), maps.Keys(set))
	slices.Sort(keys)
	merged := make([]entry, 0, len(entries)+len(set))
	for _, key := range keys {
		index, found := searchKey(entries, key)
		if merged, entries = append(merged, entries[:index]...), entries[index:]; found {
			entries = entries[1:]
		}
		if value, isSet := set[key]; isSet {
			merged = append(merged, entry{key, version, value})
		}
	}
	return append(merged, entries...)
}

func searchKey(entries []entry, key string) (index int, found bool) {
	return slices.BinarySearchFunc(entries, key, func(each entry, key string) int { return strings.Compare(each.Key, key) })
}

func (*Sandbox) readMap(_ context.Context, l *line, read mapRead) (found []entry, _ error) {
	entries := l.saved.maps[read.Map].entries
	if read.Keys != nil {
		for _, key := range read.Keys {
			if index, exists := searchKey(entries, key); exists {
				found = append(found, entries[index])
			}
		}
		return found, nil
	}
	if read.Clear {
		entries = nil
	}
	own := fields{}
	for _, key := range read.Set {
		own[key] = nil
	}
	entries = changedEntries(entries, own, read.Delete, 0)
	start, _ := searchKey(entries, max(read.Prefix, read.After+"\x00"))
	for _, each := range entries[start:min(len(entries), start+read.Limit)] {
		if strings.HasPrefix(each.Key, read.Prefix) && (read.Before == "" || each.Key < read.Before) {
			found = append(found, each)
		}
	}
	return found, nil
}
