package worker

import (
	"context"
	"strings"
	"testing"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// PutValue stores an item's value unchecked, as a client of the key-value store can.
func (s *ItemSet) PutValue(ctx context.Context, name, value string) error {
	put := &pb.KvAction_Put{Put: &pb.KvPair{Key: s.key(name), Value: []byte(value)}}
	return s.write(ctx, map[string]*pb.KvAction{name: {Action: put}})
}

func TestItemDataHasAnExactLimitOfNesting(t *testing.T) {
	nested := func(open, end string, levels int) string {
		return strings.Repeat(open, levels) + "1" + strings.Repeat(end, levels)
	}
	for data, isRefused := range map[string]bool{
		nested("[", "]", itemLevelsMax):                   false,
		nested("[", "]", itemLevelsMax+1):                 true,
		nested(`{"a":`, "}", itemLevelsMax):               false,
		nested(`{"a":`, "}", itemLevelsMax+1):             true,
		"[[]," + nested("[", "]", itemLevelsMax-1) + "]":  false,
		"[1e999," + nested("[", "]", itemLevelsMax) + "]": true,
		`"\"` + strings.Repeat("[", 300) + `"`:            false,
		"[" + strings.Repeat("{},", 300) + "1]":           false,
	} {
		_, err := ItemSpec{Name: "a", Data: []byte(data)}.encode()
		if (err != nil) != isRefused || (isRefused && !strings.Contains(err.Error(), "200 levels")) {
			t.Errorf("%.20s of %d bytes: %v", data, len(data), err)
		}
	}
}
