package parti

// This file has the typed handles through which methods are called.

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"iter"
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	callTimeout = 30 * time.Second
	// randomPrefix begins an id that was drawn for one call, which is remembered only for minutes.
	randomPrefix = "~random-"
)

// Caller carries calls of entities: a [Client], a [Sandbox], or the context of a shared method.
type Caller interface {
	// route returns the backend, and the invocation that makes the call, if there is one.
	route(context.Context) (backend, *invocation)
}

type backend interface {
	call(context.Context, call) (json.RawMessage, error)
	// stream returns nil at the end of the stream, and when yield returns false.
	stream(ctx context.Context, c call, yield func(rawEvent) bool) error
	cancel(context.Context, call) (bool, error)
	// readLog returns saved entries within the bounds of a line.
	readLog(ctx context.Context, l *line, name string, start, limit int) ([]entry, error)
	// readMap returns saved entries as the call of a line sees them.
	readMap(ctx context.Context, l *line, read mapRead) ([]entry, error)
}

func invocationOf(ctx context.Context) *invocation {
	in, _ := ctx.Value(invocationKey{}).(*invocation)
	return in
}

type target struct {
	kind, method string
	use          purpose // of its argument
	shared       bool    // it is known to be a shared method
}

type call struct {
	target
	key, id string
	args    json.RawMessage
	depth   int
	headers map[string]string
	watch   bool
	resume  bool   // the reader can handle a reply that starts over
	after   string // the id of the last event that it has seen
	// generated is set for a shared method without a chosen id, so that logs do not show its id.
	generated bool
}

// CallOption changes a call of an entity.
type CallOption func(*call)

// WithID sets the id of a call. For a day, a repeat under the same id gets the first answer and has
// no second effect.
func WithID(id string) CallOption { return func(c *call) { c.id = id } }

// Method is a method of an entity with the argument A and the result R.
type Method[A, R any] struct{ target }

// Remote names a method that is defined elsewhere, such as in a program in another language.
func Remote[A, R any](kind, method string) *Method[A, R] {
	mustKeep[A](kind + "." + method + ": argument")
	mustKeep[R](kind + "." + method + ": result")
	return &Method[A, R]{target{kind: kind, method: method, use: sent}}
}

// local names a method that is known to decode its argument as an A.
func local[A, R any](kind, method string) *Method[A, R] {
	m := Remote[A, R](kind, method)
	m.use = passed
	return m
}

// Call runs the method of the entity with a key. Its error is an [*EntityError] or an [*Error].
// Without a deadline in ctx, it waits for 30 seconds.
func (m *Method[A, R]) Call(ctx context.Context, via Caller, key string, arg A, options ...CallOption) (R, error) {
	var zero R
	to, c, err := newCall(ctx, via, m.target, key, arg, options)
	if err != nil {
		return zero, err
	}
	data, err := to.call(ctx, c)
	if err != nil {
		return zero, c.identify(err)
	}
	return decodeResult[R](c, data)
}

// Cancel cancels the call with an id, which then gets the EntityError "Cancelled" and saves
// nothing. It returns false if the call had finished.
func (t target) Cancel(ctx context.Context, via Caller, key, id string) (bool, error) {
	err := cmp.Or(checkText(key, "the key of an entity", keyBytesMax), checkText(id, "the id", keyBytesMax))
	if err != nil {
		return false, invalid(err)
	}
	to, _ := via.route(ctx)
	return to.cancel(ctx, call{target: t, key: key, id: id})
}

// Stream is a method of an entity that answers with a sequence of C.
type Stream[A, C any] struct {
	target
	watch bool
}

// Event is a chunk of a stream or a result of a subscription, as [Stream.Events] yields it.
type Event[C any] struct {
	// ID names the event. Pass it as after to continue behind it.
	ID    string
	Value C
	// First is set if the event begins a turn's reply, so that those before it must be discarded.
	First bool
}

type rawEvent = Event[json.RawMessage]

// RemoteStream names a streaming turn that is defined elsewhere.
func RemoteStream[A, C any](kind, method string) *Stream[A, C] {
	return &Stream[A, C]{target: Remote[A, C](kind, method).target}
}

// RemoteWatch names a subscription that is defined elsewhere.
func RemoteWatch[A, R any](kind, method string) *Stream[A, R] {
	return &Stream[A, R]{target: Remote[A, R](kind, method).target, watch: true}
}

// Call runs the method and yields its chunks; an error is the last element. Leaving the loop rolls
// back a turn that has not finished, unless it is resumable. Without a deadline in ctx, a turn may
// take 30 seconds. A subscription lasts until ctx ends, also across moves.
func (s *Stream[A, C]) Call(ctx context.Context, via Caller, key string, arg A, options ...CallOption) iter.Seq2[C, error] {
	return func(yield func(C, error) bool) {
		s.events(ctx, via, key, arg, options)(func(e Event[C], err error) bool { return yield(e.Value, err) })
	}
}

// Events is Call for a reader that can resume. It yields the events behind the one with the id
// after, or all if that is empty. An interrupted turn is called again until the deadline. If that
// run sends other chunks, they come from the start.
func (s *Stream[A, C]) Events(ctx context.Context, via Caller, key string, arg A, after string, options ...CallOption) iter.Seq2[Event[C], error] {
	resume := func(c *call) { c.resume, c.after = true, after }
	return s.events(ctx, via, key, arg, append([]CallOption{resume}, options...))
}

func (s *Stream[A, C]) events(ctx context.Context, via Caller, key string, arg A, options []CallOption) iter.Seq2[Event[C], error] {
	return func(yield func(Event[C], error) bool) {
		mode := func(c *call) { c.watch = s.watch }
		to, c, err := newCall(ctx, via, s.target, key, arg, append([]CallOption{mode}, options...))
		if err == nil {
			err = to.stream(ctx, c, func(e rawEvent) bool {
				chunk, err := decodeResult[C](c, e.Value)
				return yield(Event[C]{e.ID, chunk, e.First}, err) && err == nil
			})
		}
		if err != nil {
			yield(Event[C]{}, c.identify(err))
		}
	}
}

func newCall[A any](ctx context.Context, via Caller, t target, key string, arg A, options []CallOption) (backend, call, error) {
	args, err := encodeArguments(arg, t.use)
	c := call{target: t, key: key, args: args}
	for _, apply := range options {
		apply(&c)
	}
	to, outer := via.route(ctx)
	if err = cmp.Or(err, checkText(key, "the key of an entity", keyBytesMax)); err != nil {
		return nil, c, invalid(err)
	}
	if outer != nil {
		if err := outer.nest(&c); err != nil {
			return nil, c, err
		}
	}
	if c.id == "" {
		c.id, c.generated = randomPrefix+rand.Text(), t.shared
	}
	return to, c, nil
}

func decodeResult[R any](c call, data json.RawMessage) (R, error) {
	var result, zero R
	if err := decode(data, &result, "result", false); err != nil {
		return zero, c.identify(newError("INVALID_ARGUMENT", ExecutedYes, "%w", err))
	}
	return result, nil
}

// identify adds the id of a call to its error.
func (c call) identify(err error) error {
	if failure := (*Error)(nil); errors.As(err, &failure) {
		failure.CallID = c.id
	}
	return err
}

// decodeEntityError returns the error in a JSON object with "error" and "args".
func decodeEntityError(data []byte) error {
	var raised EntityError
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&raised); err != nil {
		return newError("INVALID_ARGUMENT", ExecutedYes, "the error %s: %w", raised.Code, err)
	}
	withNumbers(raised.Args)
	return &raised
}

// withNumbers replaces each json.Number in a tree by a float64. An integer that this would round
// becomes an int64 or a uint64, or else stays a json.Number.
func withNumbers(value any) any {
	switch value := value.(type) {
	case []any:
		for index, item := range value {
			value[index] = withNumbers(item)
		}
	case map[string]any:
		for key, item := range value {
			value[key] = withNumbers(item)
		}
	case json.Number:
		number, err := value.Float64()
		if err == nil && (strings.ContainsAny(string(value), ".eE") || math.Abs(number) <= exactIntegerMax) {
			return number
		}
		if signed, err := value.Int64(); err == nil {
			return signed
		}
		if unsigned, err := strconv.ParseUint(string(value), 10, 64); err == nil {
			return unsigned
		}
	}
	return value
}
