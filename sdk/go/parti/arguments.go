package parti

// This file converts between a method's one argument and the argument list of the protocol.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// None is the argument or result of a method that has none.
type None struct{}

// MarshalJSON returns null.
func (None) MarshalJSON() ([]byte, error) { return []byte("null"), nil }

// UnmarshalJSON ignores its data.
func (*None) UnmarshalJSON([]byte) error { return nil }

// Args is the argument of a method that has several in another language. Its items arrive with the
// types of JSON: every number is a float64.
type Args []any

// cancelled is the argument of an onCancel, whose list has the chunks and then the call's own.
type cancelled[C, A any] struct {
	chunks []C
	arg    A
}

func (c *cancelled[C, A]) decodeList(list []json.RawMessage) (err error) {
	if len(list) == 0 {
		return errors.New("the method needs the list of chunks")
	}
	c.arg, _, err = decodeArguments[A](list[1:])
	return cmp.Or(err, decode(list[0], &c.chunks, "chunks", false))
}

// decodeArguments reads the argument list of a call into a method's one argument. It also returns
// the path of a field that the argument's type lacks, unless all such fields are zero.
func decodeArguments[A any](list []json.RawMessage) (arg A, dropped string, err error) {
	switch pointer := any(&arg).(type) {
	case interface{ decodeList([]json.RawMessage) error }:
		err = pointer.decodeList(list)
		return arg, "", err
	case *Args:
		return arg, "", decode(show(list), &arg, "args", true)
	case *None:
		if len(list) > 0 {
			err = fmt.Errorf("the method accepts no argument, not %d", len(list))
		}
		return arg, "", err
	}
	if len(list) != 1 {
		return arg, "", fmt.Errorf("the method accepts one argument, not %d", len(list))
	}
	var probe A
	if decode(list[0], &probe, "args[0]", true) == nil {
		return probe, "", nil // the usual case: it has no unknown field
	}
	reader, err := decodeKnown(list[0], nil, &arg, "args[0]", true)
	return arg, reader.given, err
}

// encodeArguments returns the argument list for a method's one argument.
func encodeArguments[A any](arg A, use purpose) (data json.RawMessage, err error) {
	switch list := any(&arg).(type) {
	case *None:
		return json.RawMessage("[]"), nil
	case *Args:
		spread := append(Args{}, *list...)
		data, err = encode(&spread, "args", sent)
	default:
		data, err = encode(&arg, "args[0]", use)
		data = slices.Concat([]byte("["), data, []byte("]"))
	}
	if err == nil && use == passed && !isPlain(reflect.TypeFor[A]()) {
		// A tell or reminder that its method refuses would be saved, and retried for ever.
		err = accepts[A](listOf(data))
	}
	return data, err
}

// accepts returns an error unless a method with the argument A would run with an argument list.
func accepts[A any](list []json.RawMessage) error {
	_, dropped, err := decodeArguments[A](list)
	if err == nil && dropped != "" {
		return fmt.Errorf("%s is not declared by the method's argument: leave it out", dropped)
	}
	return err
}
