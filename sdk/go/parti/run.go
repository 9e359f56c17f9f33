package parti

// This file runs the function of a method: it decodes a line, and encodes the answer.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// load returns the state of a line in the current version, and the data that it does not know.
func (k *Kind[S]) load(l *line, whole bool) (S, stored, error) {
	data := l.State
	if string(data) == "null" {
		data = nil
	}
	if data != nil && l.Version < k.version && k.upgrade != nil {
		state, err := k.upgrade(data, l.Version)
		if err == nil {
			err = k.checkUpgrade(data, &state)
		}
		return state, stored{}, err
	}
	state, before, err := decodeState[S](data, k.defaults, whole)
	for _, path := range before.unknown {
		const message = "this code does not read a saved field, and keeps it; if it was renamed, use WithVersion"
		warnOnce(message, k.name+strings.TrimPrefix(path, "state"))
	}
	return state, before, err
}

// prepare decodes the argument and the state, or else returns the answer.
func prepare[S, A any](kind *Kind[S], in *invocation) (arg A, state S, before stored, refusal *answer) {
	arg, dropped, err := decodeArguments[A](in.line.Args)
	if err != nil {
		return arg, state, before, &answer{Refused: in.title() + ": " + err.Error()}
	}
	if dropped != "" {
		const remedy = " is not declared by this code: deploy code that declares it, or leave it out"
		return arg, state, before, &answer{Busy: in.title() + ": " + dropped + remedy}
	}
	state, before, err = kind.load(in.line, in.mode.writes())
	if loss := (*lossError)(nil); errors.As(err, &loss) {
		refusal = &answer{Busy: in.title() + ": " + err.Error()} // newer code may be able to run it
	} else if err != nil {
		refusal = in.fail(fmt.Errorf("the saved state cannot be read: %w", err))
	}
	return arg, state, before, refusal
}

func turnOf[S, A, R any](kind *Kind[S], run func(*Turn[S], A) (R, error)) runner {
	var late lateWatch
	return func(in *invocation) (done answer, err error) {
		arg, state, before, refusal := prepare[S, A](kind, in)
		if refusal != nil {
			return *refusal, nil
		}
		t := &Turn[S]{in, state, in.line.Key, in.now(), in.line.MissedTicks, max(1, in.line.Attempt), kind, nil}
		result, err := run(t, arg)
		// A turn that returns early because its context has ended has done only a part of its work.
		if err = cmp.Or(err, in.ctx.Err()); err != nil {
			return done, err
		}
		late.begin(&t.State, in)
		if done.OK, err = encode(&result, "result", sent); err != nil {
			return done, err
		}
		if t.blank != nil {
			before = stored{}
		}
		in.addLogChanges(&done)
		var lost replacement
		if len(kind.maps) > 0 {
			lost, err = t.encodeWithMaps(&done, before)
		} else {
			done.State, lost, err = encodeState(&t.State, before, kind, len(done.Append) > 0)
		}
		if err != nil {
			return answer{}, err
		}
		if string(done.State) == string(t.blank) {
			done.State = json.RawMessage("null")
		}
		done.Reminders, done.Tells, err = in.end()
		done.Deleted, done.Erased = t.blank != nil, in.erased
		if lost != nil && err == nil {
			return lost.refusal(in, done), nil
		}
		return done, err
	}
}

// encodeWithMaps puts the state and the changes of maps into an answer. They are encoded together,
// because a struct may have moved between them with its unknown fields.
func (t *Turn[S]) encodeWithMaps(done *answer, before stored) (lost replacement, err error) {
	values, err := t.finalValues()
	if err != nil {
		return nil, err
	}
	if before.records == nil && t.hasUnknownEntries() {
		loaded, _, _ := t.kind.load(t.line, true)
		before.records = document{pointer: &loaded, data: jsonOf(&loaded)}.records()
	}
	if before.records != nil {
		before.records = t.withFetched(before.records)
	}
	documents := make([]*document, len(values))
	for index, value := range values {
		documents[index] = &value.document
	}
	if done.State, lost, err = encodeState(&t.State, before, t.kind, len(done.Append) > 0, documents...); err != nil {
		return nil, err
	}
	return lost, t.addMapChanges(done, values)
}

func sharedOf[S, A, R any](kind *Kind[S], run func(*Shared[S], A) (R, error)) runner {
	return func(in *invocation) (done answer, err error) {
		arg, state, loaded, refusal := prepare[S, A](kind, in)
		if refusal != nil {
			return *refusal, nil
		}
		s, before := &Shared[S]{in, state, in.line.Key, in.now()}, in.line.State
		if !loaded.isExact {
			before = show(&state)
		}
		result, err := run(s, arg)
		if err != nil {
			return done, err
		}
		if !hasJSON(&s.State, before) {
			return done, errors.New("the method is shared and changed the state: change it in a turn")
		}
		if err = in.checkValuesUnchanged(); err != nil {
			return done, err
		}
		done.OK, err = encode(&result, "result", sent)
		return done, err
	}
}

// hasJSON reports whether *pointer still has the value that was written as data.
func hasJSON(pointer any, data json.RawMessage) bool {
	if string(show(pointer)) == string(data) {
		return true
	}
	// The JSON of an unchanged value may differ, as that of a set does.
	v := reflect.ValueOf(pointer).Elem()
	original := reflect.New(v.Type())
	return json.Unmarshal(data, original.Interface()) == nil && differ(v, original.Elem(), saved) == nil
}
