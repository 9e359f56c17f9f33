package parti

// This file has what logs and maps have in common: entries that are saved apart from the state.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
)

const (
	turnBytesMax = 16 << 20
	readBytesMax = 16 << 20 // of one read of a log, and of all that a call uses of its maps
	rowBytes     = 256      // what each entry adds to those limits, besides its JSON
)

// entry is a saved entry, with the version of the code that saved it.
type entry struct {
	Key     string          `json:"key"` // in a map
	Version int             `json:"version"`
	Value   json.RawMessage `json:"value"` // nil in a page, if the turn that reads it has set the key
}

// declaredAs returns "log" or "map" if a kind has one of that name, and otherwise "".
func (c *code) declaredAs(name string) string {
	if slices.Contains(c.logs, name) {
		return "log"
	}
	if c.maps[name] != nil {
		return "map"
	}
	return ""
}

// checkEntries panics unless a kind can get a log or map of that name, with entries of the type E.
func checkEntries[E, S any](kind *Kind[S], what, name string) {
	must(checkText(name, "the name of a "+what, nameBytesMax))
	if kind.declaredAs(name) != "" || shapeOf(reflect.TypeFor[S]()).field(name) != nil {
		panic(fmt.Sprintf("parti: the %s %q of %s is defined twice, or is also a field of the state", what, name, kind.name))
	}
	mustKeep[E](kind.name + "." + name + ": entry")
}

// entryBytes returns the size of a saved entry, an object whose only field has this name.
func entryBytes(name string, data json.RawMessage) int { return len(`{"":}`) + len(name) + len(data) }

// countWritten counts entries toward the limit of a turn. The caller holds the mutex.
func (in *invocation) countWritten(size int, action, title string) error {
	if in.writtenBytes += size; in.writtenBytes > turnBytesMax {
		return fmt.Errorf("cannot %s %s: the entries of a turn exceed %d bytes", action, title, turnBytesMax)
	}
	return nil
}

// decodeEntry reads the entry title+step into *pointer as a state is read, and reports whether it
// has fields that this code does not declare.
func decodeEntry(data json.RawMessage, pointer any, title, step string, whole bool) (hasUnknown bool, err error) {
	if json.Unmarshal(data, pointer) == nil && bytes.Equal(show(pointer), data) {
		return false, nil // the usual case: this code saved it
	}
	v, reader := reflect.ValueOf(pointer).Elem(), stateReader{whole: whole}
	v.SetZero()
	known := reader.known(v.Type(), data, nil, title+"[*]")
	for _, path := range reader.unknown {
		warnOnce("this code does not read a field of saved entries; if it was renamed, use WithUpgrade", path)
	}
	return reader.unknown != nil, reader.loss.or(decode(known, pointer, title+step, whole))
}

// with sets a key of a map, which it creates if it is nil, and returns the map.
func with[K comparable, V any](all map[K]V, key K, value V) map[K]V {
	if all == nil {
		all = map[K]V{}
	}
	all[key] = value
	return all
}

func (c *Client) readLog(ctx context.Context, l *line, name string, start, limit int) ([]entry, error) {
	query := url.Values{"log": {name}, "start": {strconv.Itoa(start)}, "limit": {strconv.Itoa(limit)}}
	return c.readFromHost(ctx, l, request{method: "GET", query: query})
}

func (c *Client) readMap(ctx context.Context, l *line, read mapRead) ([]entry, error) {
	return c.readFromHost(ctx, l, request{method: "POST", query: url.Values{}, body: show(read)})
}

// readFromHost reads entries at the URL that the host has put into a line.
func (c *Client) readFromHost(ctx context.Context, l *line, r request) ([]entry, error) {
	address, err := url.Parse(l.Read)
	if err != nil {
		return nil, err
	}
	host := *c.transport
	host.url, host.pool = address.Scheme+"://"+address.Host, host.hostPool
	maps.Copy(r.query, address.Query())
	r.path, r.repeatable = address.Path, true
	r.accept = []int{http.StatusBadRequest, http.StatusForbidden, http.StatusGone,
		http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity, http.StatusServiceUnavailable}
	got, err := host.do(ctx, r)
	if err != nil {
		return nil, err
	}
	if got.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s", bytes.TrimSpace(got.data))
	}
	var body struct{ Entries []entry }
	err = json.Unmarshal(got.data, &body)
	return body.Entries, err
}
