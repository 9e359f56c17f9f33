package worker

import (
	"bytes"
	"context"
	"math"
	"math/rand/v2"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
)

// store has the calls of the key-value store that items need.
type store struct{ pb.KVClient }

// ask makes a call that may be repeated without a second effect, and retries it until its deadline.
func ask[Request, Answer any](
	ctx context.Context, method func(context.Context, Request, ...grpc.CallOption) (Answer, error), request Request,
) (answer Answer, _ error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	err := retrying(ctx, new(true), func() *failure {
		var err error
		if answer, err = method(ctx, request); err != nil {
			return fromCall(ctx, err)
		}
		return nil
	})
	return answer, err
}

// scan passes each key below the request's prefix to visit, without that prefix. It returns the
// revision of the oldest page, from which a watch misses nothing.
func (s store) scan(ctx context.Context, request *pb.KvRangeRequest, visit func(name string, value []byte)) (uint64, error) {
	for oldest := uint64(math.MaxUint64); ; {
		page, err := ask(ctx, s.Range, request)
		if err != nil {
			return 0, err
		}
		for _, item := range page.Items {
			request.After = item.Key
			visit(string(bytes.TrimPrefix(item.Key, request.Prefix)), item.Value)
		}
		if oldest = min(oldest, page.StoreRevision); !page.More {
			return oldest, nil
		}
	}
}

// write applies batches of actions, each as one transaction. A session keeps a repeated or delayed
// transaction from undoing a later change.
func (s store) write(ctx context.Context, batches [][]*pb.KvAction) error {
	if len(batches) == 0 {
		return nil
	}
	open := &pb.KvOpenSessionRequest{Nonce: rand.Uint64N(math.MaxInt64) + 1, TtlMs: milliseconds(2 * defaultTimeout)}
	opened, err := ask(ctx, s.OpenSession, open)
	if err != nil {
		return notExecuted(fromStatus(err).reason(), "nothing was written: %w", fromStatus(err).cause)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), streamEndTimeout)
		defer cancel()
		_, _ = s.CloseSession(ctx, &pb.KvCloseSessionRequest{Session: opened.Session}) // or else it expires
	}()
	keptAlive := time.Now()
	for number, batch := range batches {
		if time.Since(keptAlive) > defaultTimeout/2 {
			keptAlive = time.Now()
			_, _ = ask(ctx, s.KeepAlive, &pb.KvKeepAliveRequest{Session: []uint64{opened.Session}}) // Txn reports a failure
		}
		seq := uint64(number + 1)
		once := &pb.KvOnce{Session: opened.Session, Seq: seq, AcknowledgedBelow: seq}
		if _, err := ask(ctx, s.Txn, &pb.KvTxnRequest{Then: batch, Once: once}); err != nil && number > 0 {
			return unknownOutcome(fromStatus(err).reason(), "only %d items are known to be written: %w",
				number*itemsPerBatch, fromStatus(err).cause)
		} else if err != nil {
			return err
		}
	}
	return nil
}
