package worker

import (
	"context"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// PutValue stores an item's value unchecked, as a client of the key-value store can.
func (s *ItemSet) PutValue(ctx context.Context, name, value string) error {
	put := &pb.KvAction_Put{Put: &pb.KvPair{Key: s.key(name), Value: []byte(value)}}
	return s.write(ctx, map[string]*pb.KvAction{name: {Action: put}})
}
