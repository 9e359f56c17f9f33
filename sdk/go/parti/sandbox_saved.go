package parti

// This file keeps the state, logs and maps of an entity in a sandbox, by the rules of the entity host.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// savedEntity is what a sandbox has saved of an entity. Its maps are replaced and never changed,
// so a copy is a consistent view.
type savedEntity struct {
	state   json.RawMessage
	version int
	logs    map[string]savedLog
	maps    map[string]savedMap
}

type savedLog struct {
	first   int
	entries []entry // by position, with those that were dropped
	version int     // of the last code that declared the log and saved the entity
}

// prepare moves the fields of the state that kind declares as logs or maps. It returns an answer if
// the code must not run.
func (r *savedEntity) prepare(kind *code) (refusal *answer) {
	for name, log := range r.logs {
		refusal = cmp.Or(refusal, obstacleOf("log", name, log.version, kind))
	}
	for name, m := range r.maps {
		refusal = cmp.Or(refusal, obstacleOf("map", name, m.version, kind))
	}
	if refusal != nil || len(kind.logs)+len(kind.maps) == 0 || r.version > kind.version {
		return refusal
	}
	converted, state := *r, objectOf(r.state)
	for name, value := range state {
		if what := kind.declaredAs(name); what != "" {
			if err := converted.move(name, value, kind); err != nil {
				return &answer{Failed: fmt.Sprintf("%s.%s is a %s, but %s: give it another name", kind.name, name, what, err)}
			}
			delete(state, name)
			converted.state = show(state)
		}
	}
	*r = converted
	return nil
}

// obstacleOf returns an answer if code must not run on an entity with a saved log or map.
func obstacleOf(what, name string, version int, kind *code) *answer {
	title, declared := what+" "+kind.name+"."+name, kind.declaredAs(name)
	switch {
	case version > kind.version:
		return &answer{Busy: fmt.Sprintf("the %s was saved as version %d, and this code has version %d", title, version, kind.version)}
	case declared != "" && declared != what:
		return &answer{Failed: fmt.Sprintf("the %s is now a %s: give that another name", title, declared)}
	case declared == "" && version == kind.version:
		return &answer{Busy: fmt.Sprintf("this code does not declare the %s: raise the version to remove it", title)}
	}
	return nil
}

// move saves the items of a field as the entries of the log or map of its name.
func (r *savedEntity) move(name string, value json.RawMessage, kind *code) (err error) {
	list, object := listOf(value), objectOf(value)
	switch isLog := kind.maps[name] == nil; {
	case string(value) == "null":
	case isLog && list == nil:
		return errors.New("its saved value is not a list")
	case isLog:
		r.extend(name, list, r.version, kind)
	case object == nil:
		return errors.New("its saved value is not an object")
	default:
		for key := range object {
			err = cmp.Or(err, checkMapKey(key))
		}
		r.maps = maps.Clone(r.maps)
		r.changeMap(name, object, nil, r.version, kind)
	}
	return err
}

// describe puts the entity into a line.
func (r *savedEntity) describe(l *line, kind *code) {
	l.State, l.Version, l.saved = r.state, r.version, *r
	for name := range kind.maps {
		l.Maps = with(l.Maps, name, mapSize{len(r.maps[name].entries)})
	}
	for _, name := range kind.logs {
		l.Logs = with(l.Logs, name, bounds{r.logs[name].first, len(r.logs[name].entries)})
	}
}

// save applies the answer of a turn.
func (r *savedEntity) save(done answer, kind *code) {
	if r.state, r.version = done.State, kind.version; string(done.State) == "null" {
		r.version = 0
	}
	if r.logs, r.maps = maps.Clone(r.logs), maps.Clone(r.maps); done.Deleted {
		r.logs, r.maps = nil, nil
	}
	for _, name := range done.Clear {
		delete(r.maps, name)
	}
	for name := range kind.maps {
		r.changeMap(name, done.Set[name], done.Delete[name], kind.version, kind)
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
		log.entries = append(log.entries, entry{Version: version, Value: value})
	}
	r.logs = with(maps.Clone(r.logs), name, savedLog{log.first, log.entries, kind.version})
}

func (*Sandbox) readLog(_ context.Context, l *line, name string, start, limit int) ([]entry, error) {
	return slices.Clone(l.saved.logs[name].entries[start : start+limit]), nil
}
