package parti

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

// Client talks to the sidecar in this pod. It is safe for concurrent use. A request whose context
// has no deadline waits for 10 seconds.
type Client struct {
	Store     *Store
	transport *transport
}

// NewClient returns a client for the sidecar's HTTP address, or for $PARTI_URL if that is empty.
func NewClient(address string) (*Client, error) {
	c := newClient(cmp.Or(address, os.Getenv("PARTI_URL")))
	if err := checkURL(c.transport.url); err != nil {
		return nil, err
	}
	return c, nil
}

// Close closes the client's connections. Its unanswered requests and its watches fail, and so do
// later ones. Release its locks first: a lock that is still held is lost, and stays taken until its
// TTL ends. Close always returns nil, and may be called more than once.
func (c *Client) Close() error {
	c.transport.close()
	return nil
}

func newClient(address string) *Client {
	t := newTransport(strings.TrimSuffix(address, "/"))
	return &Client{&Store{t}, t}
}

// Message is a message to the owner of a partition.
type Message struct {
	// Key selects the partition. Set either Key or Partition.
	Key       string
	Partition *int
	Data      []byte
	Headers   map[string]string
	// Idempotent allows the message to be sent again although it may have run.
	Idempotent bool
}

// Reply is the reply to a [Message].
type Reply struct {
	Data      []byte
	Partition int
	// Epoch is the epoch under which the message ran, which is also its fencing token.
	Epoch int64
}

// Send sends a message and returns its reply.
func (c *Client) Send(ctx context.Context, m Message) (Reply, error) {
	got, err := c.transport.do(ctx, m.request("/v1/send"))
	if err != nil {
		return Reply{}, err
	}
	return Reply{got.data, int(got.number("Parti-Partition")), got.number("Parti-Epoch")}, nil
}

// Stream sends a message and yields the chunks of its reply; an error is the last element. Leaving
// the loop cancels the handler. Without a deadline in ctx, the stream may take 30 seconds.
func (c *Client) Stream(ctx context.Context, m Message) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		r := m.request("/v1/stream")
		r.timeout = callTimeout
		err := c.transport.each(ctx, r, func(e event) bool {
			var chunk struct {
				Text string `json:"data"`
				Raw  []byte `json:"data_base64"`
			}
			err := readJSON(e.data, &chunk)
			return yield(textOrBytes(chunk.Text, chunk.Raw), err) && err == nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

func (m Message) request(path string) request {
	query, header := url.Values{"idempotent": {strconv.FormatBool(m.Idempotent)}}, httpHeader(m.Headers)
	if m.Partition != nil {
		query.Set("partition", strconv.Itoa(*m.Partition))
	}
	if m.Key != "" || m.Partition == nil {
		query.Set("key", m.Key)
	}
	return request{
		method: "POST", path: path, query: query, header: header, body: m.Data, repeatable: m.Idempotent,
		target: query.Get("partition") + ":" + m.Key,
	}
}

func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

func (c *Client) route(ctx context.Context) (backend, *invocation) { return c, invocationOf(ctx) }

func (c call) request(method string) request {
	query := url.Values{"key": {c.key}, "id": {c.id}, "depth": {strconv.Itoa(c.depth)}}
	if c.generated {
		query.Set("generated", "true")
	}
	queue := c.kind + "/" + c.key
	if c.shared { // it need not wait for a connection behind the entity's turns
		queue = "shared " + queue
	}
	return request{
		method: method, path: "/v1/entities/" + escape(c.kind) + "/" + escape(c.method), body: c.args,
		query: query, header: httpHeader(c.headers), timeout: callTimeout, accept: []int{http.StatusUnprocessableEntity},
		repeatable: true, unqueued: c.depth > 0, target: queue,
	}
}

func (c *Client) call(ctx context.Context, what call) (json.RawMessage, error) {
	got, err := c.transport.do(ctx, what.request("POST"))
	if err == nil && got.StatusCode != http.StatusOK {
		err = decodeEntityError(got.data)
	}
	return got.data, err
}

func (c *Client) cancel(ctx context.Context, what call) (cancelled bool, err error) {
	r := what.request("DELETE")
	r.unqueued = true
	err = c.transport.json(ctx, r, &cancelled)
	return cancelled, err
}

func (c *Client) stream(ctx context.Context, what call, yield func(rawEvent) bool) error {
	r := what.request("POST")
	r.header.Set("Accept", "text/event-stream")
	if what.watch {
		return c.subscribe(ctx, r, what.after, yield)
	}
	deadline, after, doubt := time.Now().Add(timeLeft(ctx, callTimeout)), what.after, false
	var backoff reconnects
	for {
		first := after == ""
		if r.header.Del("Last-Event-Id"); !first {
			r.header.Set("Last-Event-Id", escape(after))
		}
		err := c.eachChunk(ctx, r, func(e rawEvent) bool {
			e.First, first, after = e.First || first, false, e.ID
			return yield(e)
		})
		var failure *Error
		if !errors.As(err, &failure) {
			return err
		}
		shed := failure.Reason == "DEADLINE_EXCEEDED" && failure.Executed == ExecutedNo
		if doubt && failure.Executed == ExecutedNo {
			failure.Executed, failure.Message = ExecutedUnknown, "the stream was interrupted; then: "+failure.Message
		}
		pause := backoff.pause(err)
		doubt, r.timeout = failure.Executed != ExecutedNo, time.Until(deadline)-pause
		if !what.resume || shed || !isInterruption(err) || r.timeout <= 0 {
			return err
		}
		_ = sleep(ctx, pause) // the next request reports an ended context
	}
}

// subscribe follows a subscription behind the event with the id last, also across moves.
func (c *Client) subscribe(ctx context.Context, r request, last string, yield func(rawEvent) bool) error {
	var backoff reconnects
	for {
		first := true
		err := c.eachChunk(ctx, r, func(e rawEvent) bool {
			// A new subscription begins with the current result, which is new unless its id is the last
			// one. The id includes the state's revision.
			known := first && e.ID == last
			first, last = false, e.ID
			return known || yield(e)
		})
		if first || !isInterruption(err) {
			return err
		}
		_ = sleep(ctx, backoff.pause(err)) // the next request reports an ended context
	}
}

// eachChunk passes the events of one request of the call route to yield. It adds a worker's death
// to the header for the next request, so that the sidecar ends the call at the second one.
func (c *Client) eachChunk(ctx context.Context, r request, yield func(rawEvent) bool) error {
	var unreadable error
	err := c.transport.each(ctx, r, func(e event) bool {
		var got struct {
			Chunk json.RawMessage
			First bool
		}
		unreadable = readJSON(e.data, &got)
		return unreadable == nil && yield(rawEvent{e.id, got.Chunk, got.First})
	})
	if failure := new(Error); errors.As(err, &failure) && failure.diedMs != "" {
		r.header.Set("Parti-Worker-Died-Ms", failure.diedMs)
	}
	return cmp.Or(unreadable, err)
}

// isInterruption reports whether a stream that failed with err may continue in another request.
func isInterruption(err error) bool {
	return isTransient(err) || hasReason(err, "OWNER_LOST", "WORKER_LOST")
}
