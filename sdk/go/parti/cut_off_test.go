package parti

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"
)

// failingKeys is a backend at which the calls of some keys fail.
type failingKeys struct{ backend }

func (failingKeys) call(_ context.Context, c call) (json.RawMessage, error) {
	switch c.key {
	case "shed":
		return nil, newError("DEADLINE_EXCEEDED", ExecutedNo, "shed")
	case "late":
		return nil, newError("DEADLINE_EXCEEDED", ExecutedUnknown, "late")
	case "wrong":
		return nil, newError("INVALID_ARGUMENT", ExecutedNo, "wrong")
	}
	return json.RawMessage("1"), nil
}

func TestAMethodThatIsCutOffAfterATurnLeavesTheAnswerToTheHostsTimeout(t *testing.T) {
	for _, row := range []struct {
		keys             []string
		ownTimeout, held bool
	}{
		{[]string{"b", "shed"}, false, true},
		{[]string{"late"}, false, true},
		{[]string{"shed"}, false, false},
		{[]string{"b", "wrong"}, false, false},
		{[]string{"b", "shed"}, true, false},
	} {
		var ofMethod context.Context
		purse := NewKind[struct{ Cents int }]("Purse")
		NewShared(purse, "pay", func(s *Shared[struct{ Cents int }], cents int) (_ int, err error) {
			ofMethod = s.Context()
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ofMethod), time.Minute)
			defer cancel()
			if !row.ownTimeout {
				ctx = ofMethod
			}
			for _, key := range row.keys {
				_, err = Remote[int, int]("Purse", "add").Call(ctx, s, key, cents)
			}
			return 0, err
		})
		l := &line{Kind: "Purse", Method: "pay", Key: "a", Args: []json.RawMessage{[]byte("5")}, Version: 1, TimeoutMs: 20_000}
		if row.held {
			l.TimeoutMs = 200
		}
		done := newDispatcher([]AnyKind{purse}, failingKeys{}, func(*invocation, error) {}).run(t.Context(), l, nil)
		if done.Failed == "" || (ofMethod.Err() == context.DeadlineExceeded) != row.held {
			t.Errorf("%+v: got %+v after %v", row, done, ofMethod.Err())
		}
	}
}

func TestOnlyAFailedCallMakesAFailureIndirect(t *testing.T) {
	purse := NewKind[struct{ Cents int }]("Purse")
	NewShared(purse, "pay", func(s *Shared[struct{ Cents int }], key string) (int, error) {
		_, err := Remote[int, int]("Purse", "add").Call(s.Context(), s, key, 5)
		return 0, errors.Join(errors.New("not paid"), err)
	})
	for key, want := range map[string]bool{`"b"`: false, `"wrong"`: true} {
		l := &line{Kind: "Purse", Method: "pay", Key: "a", Args: []json.RawMessage{[]byte(key)}, Version: 1, TimeoutMs: 20_000}
		done := newDispatcher([]AnyKind{purse}, failingKeys{}, func(*invocation, error) {}).run(t.Context(), l, nil)
		if done.Failed == "" || done.Indirect != want {
			t.Errorf("%s: got %+v", key, done)
		}
	}
}
