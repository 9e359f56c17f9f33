package parti_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func TestAStateOfAnySizeIsRefusedWithoutBeingEncoded(t *testing.T) {
	type book struct{ Pages [][]string }
	got := after(parti.NewKind[book]("Gauge"), "null", func(b *book) {
		page := slices.Repeat([]string{strings.Repeat("x", 1000)}, 1000)
		b.Pages = slices.Repeat([][]string{page}, 200)
	})
	contains(t, got, "state.Pages[2][", "above 2097152 bytes, the limit is 1048576")
}

func TestOmittedFieldsDoNotCountTowardsTheSize(t *testing.T) {
	type sparse struct {
		AFieldWithALongName string `json:",omitempty"`
	}
	type book struct{ Pages []sparse }
	got := after(parti.NewKind[book]("Gauge"), "null", func(b *book) { b.Pages = make([]sparse, 120_000) })
	if strings.Contains(got, "limit") {
		t.Fatalf("%.300s", got)
	}
}
