package parti

// This file defines kinds and their methods. A definition that cannot work panics, as
// regexp.MustCompile does, so that the program fails at its start.

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// None is the argument or result of a method that has none.
type None struct{}

// MarshalJSON returns null.
func (None) MarshalJSON() ([]byte, error) { return []byte("null"), nil }

// UnmarshalJSON ignores its data.
func (*None) UnmarshalJSON([]byte) error { return nil }

// Args is the argument of a method that has several in another language.
type Args []any

// Kind is a kind of entity whose state is the struct S.
type Kind[S any] struct {
	code
	defaults fields
	upgrade  func(saved json.RawMessage, version int) (S, error)
}

// AnyKind is a [Kind] of any state.
type AnyKind interface{ untyped() *code }

type code struct {
	name    string
	version int
	methods map[string]method
}

func (c *code) untyped() *code { return c }

type mode string

const (
	modeTurn   mode = "turn"
	modeShared mode = "shared"
	modeStream mode = "stream"
	modeWatch  mode = "watch"
)

func (m mode) writes() bool { return m == modeTurn || m == modeStream }

type method struct {
	mode mode
	run  func(*invocation) (answer, error)
}

// NewKind defines a kind of entity. It panics if JSON would lose a field of S.
func NewKind[S any](name string) *Kind[S] {
	must(checkText(name, "the name of a kind", nameBytesMax))
	if t := reflect.TypeFor[S](); t.Kind() != reflect.Struct || shapeOf(t).pointerMarshals {
		panic(fmt.Sprintf("parti: the state of %s must be a struct without MarshalJSON, not %s", name, t))
	}
	mustKeep[S]("the state of " + name + ": state")
	return &Kind[S]{code: code{name, 1, map[string]method{}}, defaults: fields{}}
}

// WithDefaults sets the state of a new entity, and the value of each field that a saved state
// lacks. It returns k.
func (k *Kind[S]) WithDefaults(defaults S) *Kind[S] {
	data, err := encode(&defaults, "state", true)
	must(err)
	var always fields
	must(errors.Join(json.Unmarshal(data, &k.defaults), json.Unmarshal(show(new(S)), &always)))
	for name := range k.defaults {
		if always[name] == nil {
			panic("parti: " + k.name + "." + name + " has a default, so it must not be omitted when empty")
		}
	}
	return k
}

// WithVersion sets the version of the state, which is 1 by default, and the function that converts
// what an older version saved. Raise it for any change but a new field. It returns k.
func (k *Kind[S]) WithVersion(version int, upgrade func(saved json.RawMessage, version int) (S, error)) *Kind[S] {
	if version < 1 {
		panic(fmt.Sprintf("parti: the version of %s must be positive, not %d", k.name, version))
	}
	k.version, k.upgrade = version, upgrade
	return k
}

// NewTurn adds a method that changes the state. The turns of an entity run one at a time, and
// cannot wait for other entities. If run returns an error or panics, nothing is saved.
func NewTurn[S, A, R any](kind *Kind[S], name string, run func(*Turn[S], A) (R, error)) *Method[A, R] {
	kind.add(name, modeTurn, turnOf(kind, run))
	return Remote[A, R](kind.name, name)
}

// NewShared adds a method that only reads the last saved state. It runs concurrently with others,
// and may call entities.
func NewShared[S, A, R any](kind *Kind[S], name string, run func(*Shared[S], A) (R, error)) *Method[A, R] {
	kind.add(name, modeShared, sharedOf(kind, run))
	return Remote[A, R](kind.name, name)
}

// NewStream adds a turn that sends chunks to its caller while it runs. The chunks are provisional:
// the state is saved at the end. send fails once the call is cancelled.
func NewStream[S, A, C any](kind *Kind[S], name string, run func(t *Turn[S], arg A, send func(C) error) error) *Stream[A, C] {
	kind.add(name, modeStream, turnOf(kind, func(t *Turn[S], arg A) (None, error) {
		return None{}, run(t, arg, func(chunk C) error { return t.sendChunk(&chunk) })
	}))
	return RemoteStream[A, C](kind.name, name)
}

// NewWatch adds a shared method to which callers subscribe. They get its result at once, and again
// after each saved turn; a slow subscriber skips to the latest.
func NewWatch[S, A, R any](kind *Kind[S], name string, run func(*Shared[S], A) (R, error)) *Stream[A, R] {
	kind.add(name, modeWatch, sharedOf(kind, run))
	return RemoteWatch[A, R](kind.name, name)
}

func (c *code) add(name string, mode mode, run func(*invocation) (answer, error)) {
	must(checkText(name, "the name of a method", nameBytesMax))
	if _, taken := c.methods[name]; taken || strings.ContainsAny(name, ".|") {
		panic(fmt.Sprintf(`parti: the method %q of %s is defined twice, or contains "." or "|"`, name, c.name))
	}
	c.methods[name] = method{mode, run}
}

func mustKeep[T any](name string) {
	if loss := checkType(reflect.TypeFor[T](), map[reflect.Type]bool{}); loss != nil {
		must(loss.in(name))
	}
}

func must(err error) {
	if err != nil {
		panic("parti: " + err.Error())
	}
}

// load returns the state of a line in the current version, and its unknown top-level fields.
func (k *Kind[S]) load(l *line, whole bool) (S, fields, error) {
	saved := l.State
	if string(saved) == "null" {
		saved = nil
	}
	if saved != nil && l.Version < k.version && k.upgrade != nil {
		state, err := k.upgrade(saved, l.Version)
		return state, nil, err
	}
	return decodeState[S](saved, k.defaults, whole)
}

// prepare decodes the argument and the state, or else returns the answer or the error.
func prepare[S, A any](kind *Kind[S], in *invocation) (arg A, state S, unknown fields, refusal *answer) {
	arg, err := decodeArguments[A](in.line.Args)
	if err != nil {
		return arg, state, nil, &answer{Refused: in.title() + ": " + err.Error()}
	}
	state, unknown, err = kind.load(in.line, in.mode.writes())
	if loss := (*lossError)(nil); errors.As(err, &loss) {
		refusal = &answer{Busy: in.title() + ": " + err.Error()} // newer code may be able to run it
	} else if err != nil {
		refusal = in.fail(fmt.Errorf("the saved state cannot be read: %w", err))
	}
	return arg, state, unknown, refusal
}

func turnOf[S, A, R any](kind *Kind[S], run func(*Turn[S], A) (R, error)) func(*invocation) (answer, error) {
	return func(in *invocation) (done answer, err error) {
		arg, state, unknown, refusal := prepare[S, A](kind, in)
		if refusal != nil {
			return *refusal, nil
		}
		t := &Turn[S]{in, state, in.line.Key, in.now(), in.line.MissedTicks, kind, nil}
		result, err := run(t, arg)
		if err != nil {
			return done, err
		}
		if done.OK, err = encode(&result, "result", false); err != nil {
			return done, err
		}
		if done.State, err = encode(&t.State, "state", true); err != nil {
			return done, err
		}
		if t.blank == nil {
			done.State = withFields(done.State, unknown)
		} else if string(done.State) == string(t.blank) {
			done.State = json.RawMessage("null")
		}
		done.Reminders, done.Tells, err = in.end()
		return done, err
	}
}

func sharedOf[S, A, R any](kind *Kind[S], run func(*Shared[S], A) (R, error)) func(*invocation) (answer, error) {
	return func(in *invocation) (done answer, err error) {
		arg, state, _, refusal := prepare[S, A](kind, in)
		if refusal != nil {
			return *refusal, nil
		}
		s, before := &Shared[S]{in, state, in.line.Key, in.now()}, show(&state)
		result, err := run(s, arg)
		if err != nil {
			return done, err
		}
		if string(show(&s.State)) != string(before) {
			return done, errors.New("the method is shared and changed the state: change it in a turn")
		}
		done.OK, err = encode(&result, "result", false)
		return done, err
	}
}
