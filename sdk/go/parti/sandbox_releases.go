package parti

// This file decides for a sandbox, as the host does, whether a turn may drop undeclared fields.

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
)

// releases has the kinds that a sandbox has served, and the turns that wait for newer code.
type releases struct {
	served  []map[string]*code
	waiting map[string]waitingTurn // by the turn's id and arguments
}

type waitingTurn struct {
	why   string
	saved []byte // the JSON of a field that it would drop
}

// deploy notes the kinds that the sandbox serves from now on.
func (r *releases) deploy(kinds map[string]*code) {
	r.served, r.waiting = append(r.served, kinds), nil
}

// obstacle returns the answer to a turn that has run and still waits, or nil.
func (r *releases) obstacle(l *line, what tell) *answer {
	if found, ok := r.waiting[l.TurnID+string(what.Args)]; ok && bytes.Contains(l.State, found.saved) {
		return &answer{Busy: found.why}
	}
	return nil
}

// judged returns the answer that counts for a turn that drops fields.
func (r *releases) judged(l *line, what tell, done answer) answer {
	for place, objects := range done.Drops {
		for _, object := range objects {
			for name, value := range object {
				if r.isDefault(what.Kind, place, name, value) {
					continue
				}
				if done.Busy != "" {
					saved := slices.Concat(show(name), []byte(":"), value)
					if !bytes.Contains(l.State, saved) {
						saved = nil // it is in a map
					}
					r.waiting = with(r.waiting, l.TurnID+string(what.Args), waitingTurn{done.Busy, saved})
				}
				return answer{Busy: done.Busy, Failed: done.Failed}
			}
		}
	}
	return *done.Instead
}

// isDefault reports whether a value is the default in each release that has its field, and in one.
func (r *releases) isDefault(kind, place, name string, value json.RawMessage) (found bool) {
	for _, kinds := range r.served {
		if other := kinds[kind]; other != nil {
			given := other.fieldDefaults[place][name]
			if given == nil && !slices.Contains(other.fields[place], name) {
				continue
			}
			if found = given != nil && reflect.DeepEqual(tree(given), tree(value)); !found {
				return false
			}
		}
	}
	return found
}
