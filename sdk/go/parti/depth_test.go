package parti_test

import (
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestAValueMayBeNestedAsDeepAsTheLimitAndNoDeeper(t *testing.T) {
	captureLog(t)
	type tree []tree
	kind := parti.NewKind[struct{ Root tree }]("Tree")
	grow := parti.NewTurn(kind, "grow", func(t *parti.Turn[struct{ Root tree }], levels int) (int, error) {
		t.State.Root = tree{}
		for range levels - 1 {
			t.State.Root = tree{t.State.Root}
		}
		return levels, nil
	})
	sandbox := parti.NewSandbox(kind)
	of(grow.Call(t.Context(), sandbox, "a", 200)).is(t, 200)
	if _, err := grow.Call(t.Context(), sandbox, "a", 201); err == nil || !strings.Contains(err.Error(), "200 levels") {
		t.Fatalf("got %v, want a refusal that names the limit", err)
	}
}
