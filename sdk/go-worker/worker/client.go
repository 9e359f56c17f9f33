package worker

import (
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/parti-dev/parti/sdk/go/parti"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Client sends messages through the sidecar in this pod. It is safe for concurrent use, and a
// process needs only one. A request whose context has no deadline waits for 30 seconds.
type Client struct {
	conn   *grpc.ClientConn
	sender *sender
}

// Outgoing is a message to send. Set either Key or Partition. Idempotent allows the message to be
// sent again although it may have run.
type Outgoing = parti.Message

// Reply is what a handler has returned.
type Reply struct {
	Data []byte
	// Epoch is the epoch under which the message ran.
	Epoch int64
}

// NewClient returns a client for the sidecar's gRPC address. An empty one means $PARTI_ADDRESS, or
// else 127.0.0.1:5100. The client connects in the background, and again after a restart of the
// sidecar.
func NewClient(address string) (*Client, error) {
	conn, err := dial(address)
	if err != nil {
		return nil, err
	}
	return &Client{conn, startSender(conn)}, nil
}

// Close closes the client. Its unanswered requests fail.
func (c *Client) Close() error {
	c.sender.close()
	return c.conn.Close()
}

// Send sends a message and returns its reply. Concurrent calls share frames, without waiting for
// one another. A message that was refused for a transient reason is sent again until the deadline,
// and so is an idempotent one whose answer was lost.
//
// An error matches [ErrNotExecuted], [ErrUnknownOutcome] or [ErrHandlerFailed].
func (c *Client) Send(ctx context.Context, m Outgoing) (Reply, error) {
	request, failed := c.requestOf(ctx, m)
	if failed != nil {
		return Reply{}, failed
	}
	deadline, limited := ctx.Deadline()
	if !limited {
		deadline = time.Now().Add(defaultTimeout)
	}
	// The data is copied, because a frame may still be written after its caller has given up.
	data := pooledCopy(m.Data)
	request.Payload = *data
	var reply Reply
	err := retryingUntil(ctx, deadline, &m.Idempotent, func() (failed *failure) {
		reply, failed = c.sender.send(ctx, deadline, request)
		return failed
	})
	if err == nil { // it was written
		recycle(data)
	}
	return reply, err
}

// Stream sends a message and yields the chunks of its reply; an error is the last element. Leaving
// the loop cancels the handler. The deadline applies to the whole stream. After its first chunk, a
// message is never sent again.
func (c *Client) Stream(ctx context.Context, m Outgoing) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		request, failed := c.requestOf(ctx, m)
		if failed != nil {
			yield(nil, failed)
			return
		}
		ctx, cancel := withDefaultTimeout(ctx)
		defer cancel()
		repeatable := m.Idempotent
		err := retrying(ctx, &repeatable, func() *failure {
			return c.readStream(ctx, request, func(chunk []byte) bool {
				repeatable = false
				return yield(chunk, nil)
			})
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

func (c *Client) readStream(ctx context.Context, request *pb.SendRequest, yield func([]byte) bool) *failure {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The generated call also writes the request, so its error would not prove that nothing was sent.
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.Router_Stream_FullMethodName)
	switch {
	case err == nil:
		err = stream.SendMsg(request)
	case ctx.Err() != nil:
		return notExecuted(reasonOfEnd(ctx), "not sent (no sidecar has accepted it): %w", ctx.Err())
	case status.Code(err) == codes.Canceled:
		return errClosed()
	default:
		return notExecuted(pb.Reason_REASON_NOT_READY, "not sent: %w", err)
	}
	for begun := false; err == nil; begun = true {
		var chunk pb.Chunk
		if err = stream.RecvMsg(&chunk); err == nil && !yield(chunk.Payload) {
			return nil
		}
		if err != nil && err != io.EOF && begun && fromStatus(err).refused() {
			return unknownOutcome(fromStatus(err).reason(), "the stream was interrupted: %s", fromStatus(err).detail.Message)
		}
	}
	if err == io.EOF {
		return nil
	}
	return fromCall(ctx, err)
}

// fromCall converts the error of a call, and names the end of its context if that was the cause.
func fromCall(ctx context.Context, err error) *failure {
	if failed := fromStatus(err); ctx.Err() == nil || failed.refused() {
		failed.final = status.Code(err) == codes.Canceled // the client is closed
		return failed
	}
	return unknownOutcome(reasonOfEnd(ctx), "no answer: %w", ctx.Err())
}

func reasonOfEnd(ctx context.Context) pb.Reason {
	if ctx.Err() == context.Canceled {
		return pb.Reason_REASON_CANCELLED
	}
	return pb.Reason_REASON_DEADLINE_EXCEEDED
}

func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, limited := ctx.Deadline(); limited {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

// endedIfPast returns ctx, or a context that has ended if the deadline has passed. If ctx has a
// deadline, it is the same one.
func endedIfPast(ctx context.Context, deadline time.Time) context.Context {
	if time.Now().Before(deadline) {
		return ctx
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	cancel()
	return ctx
}

// retrying is retryingUntil the deadline of ctx.
func retrying(ctx context.Context, repeatable *bool, attempt func() *failure) error {
	deadline, _ := ctx.Deadline()
	return retryingUntil(ctx, deadline, repeatable, attempt)
}

// retryingUntil repeats an attempt while that is safe and the deadline allows it. Once an attempt
// may have run, a later refusal is reported as an unknown outcome.
func retryingUntil(ctx context.Context, deadline time.Time, repeatable *bool, attempt func() *failure) error {
	pauses, mayHaveRun := backoff{first: retryPause, longest: retryPauseMax}, false
	for {
		var failed *failure
		if ctx.Err() != nil {
			failed = notExecuted(reasonOfEnd(ctx), "not sent: %w", ctx.Err())
		} else if failed = attempt(); failed == nil {
			return nil
		}
		mayHaveRun = mayHaveRun || !failed.refused()
		if !failed.final && (failed.transient() || *repeatable && failed.lost()) {
			left := time.Until(deadline)
			if failed.full() {
				left -= repeatLeftMin
			}
			if pause := max(failed.retryAfter, pauses.next()); pause < left {
				sleep(ctx, pause)
				ctx = endedIfPast(ctx, deadline)
				continue
			}
		}
		if failed.reason() == pb.Reason_REASON_DEADLINE_EXCEEDED {
			failed = newFailure(failed.reason(), failed.detail.Executed, deadlineError{failed.cause})
		}
		if mayHaveRun && failed.refused() {
			return unknownOutcome(failed.reason(), "an earlier attempt may have run; the last was refused: %w", failed.cause)
		}
		return failed
	}
}

// deadlineError matches context.DeadlineExceeded, also if the sidecar has noticed the deadline first.
type deadlineError struct{ error }

func (deadlineError) Unwrap() error { return context.DeadlineExceeded }

// requestOf validates a message, and adds the chain of the handler that sends it.
func (c *Client) requestOf(ctx context.Context, m Outgoing) (*pb.SendRequest, *failure) {
	request := &pb.SendRequest{Payload: m.Data, Idempotent: m.Idempotent}
	switch {
	case m.Partition == nil && m.Key == "":
		return nil, notExecuted(pb.Reason_REASON_EMPTY_KEY, "a message needs a Key or a Partition")
	case m.Partition == nil && len(m.Key) > keyBytesMax:
		return nil, tooLarge("key", len(m.Key), keyBytesMax)
	case m.Partition == nil:
		request.Key = []byte(m.Key)
	case m.Key != "":
		return nil, notExecuted(pb.Reason_REASON_BAD_TARGET, "set either Key or Partition, not both")
	case *m.Partition < 0 || int64(*m.Partition) >= byKey:
		return nil, notExecuted(pb.Reason_REASON_BAD_PARTITION, "partition %d does not exist", *m.Partition)
	default:
		request.Partition = new(uint32(*m.Partition))
	}
	chain := chainOf(ctx, c.conn.Target())
	if len(m.Headers) == 0 && chain == "" {
		return request, nil
	}
	request.Headers = &pb.Headers{Values: map[string]string{}}
	maps.Copy(request.Headers.Values, m.Headers)
	serialized, err := proto.Marshal(request.Headers)
	if err != nil {
		return nil, invalid(fmt.Errorf("headers must be UTF-8: %w", err))
	}
	if len(serialized) > headersBytesMax {
		return nil, tooLarge("set of headers", len(serialized), headersBytesMax)
	}
	if chain != "" {
		if request.Headers.Values[chainHeader] = chain; proto.Size(request.Headers) > headersBytesMax {
			delete(request.Headers.Values, chainHeader)
			warnOfDroppedChain()
		}
	}
	return request, nil
}

func tooLarge(what string, size, limit int) *failure {
	return notExecuted(pb.Reason_REASON_PAYLOAD_TOO_LARGE, "the %s has %d bytes, the limit is %d", what, size, limit)
}
