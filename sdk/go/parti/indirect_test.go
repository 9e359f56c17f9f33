package parti

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
)

// failingKeys is a backend at which the calls of one key fail.
type failingKeys struct{ backend }

func (failingKeys) call(_ context.Context, c call) (json.RawMessage, error) {
	if c.key == "wrong" {
		return nil, newError("INVALID_ARGUMENT", ExecutedNo, "wrong")
	}
	return json.RawMessage("1"), nil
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
