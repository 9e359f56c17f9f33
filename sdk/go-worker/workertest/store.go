package workertest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// store is the part of the key-value store that items use. Revision n is changes[n-1].
type store struct {
	pb.UnimplementedKVServer

	mu      sync.Mutex
	items   map[string]*pb.KvItem
	changes []*pb.KvChange
	changed chan struct{} // closed and replaced at each change
}

func newStore() *store { return &store{items: map[string]*pb.KvItem{}, changed: make(chan struct{})} }

func (*store) OpenSession(_ context.Context, request *pb.KvOpenSessionRequest) (*pb.KvOpenSessionReply, error) {
	return &pb.KvOpenSessionReply{Session: request.Nonce}, nil
}

func (*store) CloseSession(context.Context, *pb.KvCloseSessionRequest) (*pb.KvCloseSessionReply, error) {
	return &pb.KvCloseSessionReply{}, nil
}

func (s *store) Get(_ context.Context, request *pb.KvGetRequest) (*pb.KvGetReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	item := s.items[string(request.Key)]
	return &pb.KvGetReply{Found: item != nil, Value: item.GetValue(), Revision: item.GetRevision(), Created: item.GetCreated()}, nil
}

func (s *store) Range(_ context.Context, request *pb.KvRangeRequest) (*pb.KvRangeReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	page := &pb.KvRangeReply{StoreRevision: uint64(len(s.changes))}
	for _, key := range slices.Sorted(maps.Keys(s.items)) {
		if strings.HasPrefix(key, string(request.Prefix)) && key > string(request.After) {
			if page.More = len(page.Items) == 100; page.More {
				break
			}
			page.Items = append(page.Items, s.items[key])
		}
	}
	return page, nil
}

func (s *store) Txn(_ context.Context, request *pb.KvTxnRequest) (*pb.KvTxnReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, action := range request.Then {
		change := &pb.KvChange{Key: action.GetDelete(), Deleted: true, Revision: uint64(len(s.changes) + 1)}
		delete(s.items, string(change.Key))
		if put := action.GetPut(); put != nil {
			item := &pb.KvItem{Key: put.Key, Value: put.Value, Revision: change.Revision, Created: change.Revision}
			if old := s.items[string(put.Key)]; old != nil {
				item.Created = old.Created
			}
			s.items[string(put.Key)], change.Key, change.Value, change.Deleted = item, put.Key, put.Value, false
		}
		s.changes = append(s.changes, change)
	}
	close(s.changed)
	s.changed = make(chan struct{})
	return &pb.KvTxnReply{Succeeded: true}, nil
}

func (s *store) Watch(request *pb.KvWatchRequest, stream pb.KV_WatchServer) error {
	for reached := request.GetAfter(); ; {
		s.mu.Lock()
		changes, changed := s.changes[reached:], s.changed
		s.mu.Unlock()
		for _, change := range changes {
			if reached++; bytes.HasPrefix(change.Key, request.Prefix) {
				if err := stream.Send(&pb.KvWatchReply{Changes: []*pb.KvChange{change}, Reached: reached}); err != nil {
					return err
				}
			}
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}
