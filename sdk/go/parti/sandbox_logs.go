package parti

// This file keeps the state and the logs of an entity in a sandbox, by the rules of the entity host.

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// savedEntity is what a sandbox has saved of an entity. Its map is replaced and never changed,
// so a copy is a consistent view.
type savedEntity struct {
	state   json.RawMessage
	version int
	logs    map[string]savedLog
}

type savedLog struct {
	first   int
	entries []entry // by position, with those that were dropped
	version int     // of the last code that declared the log and saved the entity
}

// prepare moves the slices of the state that kind declares as logs. It returns an answer if the
// code must not run.
func (r *savedEntity) prepare(kind *code) *answer {
	for name, log := range r.logs {
		if log.version > kind.version {
			const format = "the log %s.%s was saved as version %d, and this code has version %d"
			return &answer{Busy: fmt.Sprintf(format, kind.name, name, log.version, kind.version)}
		}
		if log.version == kind.version && !slices.Contains(kind.logs, name) {
			const format = "this code does not declare the log %s.%s: raise the version to remove it"
			return &answer{Busy: fmt.Sprintf(format, kind.name, name)}
		}
	}
	if len(kind.logs) == 0 || r.version > kind.version {
		return nil
	}
	converted, state := *r, objectOf(r.state)
	for _, name := range kind.logs {
		if list := state[name]; list != nil {
			if listOf(list) == nil && string(list) != "null" {
				const format = "%s.%s is a log, but its saved value is not a list: give the log another name"
				return &answer{Failed: fmt.Sprintf(format, kind.name, name)}
			}
			delete(state, name)
			converted.state = show(state)
			converted.extend(name, listOf(list), r.version, kind)
		}
	}
	*r = converted
	return nil
}

// describe puts the entity into a line.
func (r *savedEntity) describe(l *line, kind *code) {
	l.State, l.Version, l.saved = r.state, r.version, r.logs
	for _, name := range kind.logs {
		l.Logs = with(l.Logs, name, bounds{r.logs[name].first, len(r.logs[name].entries)})
	}
}

// save applies the answer of a turn.
func (r *savedEntity) save(done answer, kind *code) {
	if r.state, r.version = done.State, kind.version; string(done.State) == "null" {
		r.version = 0
	}
	if r.logs = maps.Clone(r.logs); done.Deleted {
		r.logs = nil
	}
	for _, name := range kind.logs {
		r.extend(name, done.Append[name], kind.version, kind)
		if log, exists := r.logs[name]; exists {
			r.logs[name] = savedLog{max(log.first, done.DropBefore[name]), log.entries, kind.version}
		}
	}
}

func (r *savedEntity) extend(name string, values []json.RawMessage, version int, kind *code) {
	if len(values) == 0 {
		return
	}
	log := r.logs[name]
	for _, value := range values {
		log.entries = append(log.entries, entry{version, value})
	}
	r.logs = with(maps.Clone(r.logs), name, savedLog{log.first, log.entries, kind.version})
}

func (*Sandbox) readLog(_ context.Context, l *line, name string, start, limit int) ([]entry, error) {
	return slices.Clone(l.saved[name].entries[start : start+limit]), nil
}
