package parti

// This file sends HTTP requests to the sidecar, with deadlines and the retries that are safe.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	requestTimeout = 10 * time.Second
	grace          = 2 * time.Second        // how long after its timeout the sidecar's answer is awaited
	repeatLeftMin  = 100 * time.Millisecond // with less, a repeat after a full limit would end unknown
	pauseMin       = 20 * time.Millisecond
	pauseMax       = time.Second
)

type request struct {
	method, path string
	target       string // the key, partition or entity for which it may wait; empty for the store
	query        url.Values
	header       http.Header
	body         []byte
	timeout      time.Duration // applies if the context has no deadline
	accept       []int         // statuses that are results, besides 200
	repeatable   bool          // it may be sent again although it may have run
	unqueued     bool          // it bypasses the limit on connections: others may wait for it

	streamed bool // the caller reads and closes the body
	crowded  bool // it has one of the pool's reserved connections
}

type response struct {
	*http.Response
	data   []byte
	sentAt time.Time // before the attempt that was answered
}

type transport struct {
	url              string
	queued, unqueued http.RoundTripper
	pool             *pool // of queued
	hostPool         *pool // for the entity host, because calls to the sidecar may wait for its reads
	// life ends when the client is closed.
	life context.Context
	end  context.CancelFunc
}

func newTransport(address string) *transport {
	connections := func(limit int) *http.Transport {
		return &http.Transport{MaxConnsPerHost: limit, MaxIdleConnsPerHost: connectionsMax / 2,
			IdleConnTimeout: time.Minute, DisableCompression: true}
	}
	life, end := context.WithCancel(context.Background())
	return &transport{address, connections(connectionsMax), connections(0), newPool(), newPool(), life, end}
}

// close interrupts all requests, and closes the connections.
func (t *transport) close() {
	t.end()
	t.closeIdle()
}

func (t *transport) closeIdle() {
	(&http.Client{Transport: t.queued}).CloseIdleConnections()
	(&http.Client{Transport: t.unqueued}).CloseIdleConnections()
}

func checkURL(address string) error {
	if parsed, err := url.Parse(address); err != nil || parsed.Scheme != "http" || parsed.Host == "" {
		const format = "%q is not an HTTP URL: set PARTI_URL to the sidecar's HTTP address"
		return newError("INVALID_ARGUMENT", ExecutedNo, format, address)
	}
	return nil
}

// timeLeft returns how long the sidecar may take. That is a little less than the context allows,
// so that the sidecar's answer, which tells what has run, arrives in time.
func timeLeft(ctx context.Context, otherwise time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return otherwise
	}
	left := time.Until(deadline)
	return left - min(left/10, 200*time.Millisecond)
}

// do sends a request. Its error is an *Error.
func (t *transport) do(ctx context.Context, r request) (response, error) {
	if err := checkURL(t.url); err != nil {
		return response{}, err
	}
	deadline := time.Now().Add(timeLeft(ctx, cmp.Or(r.timeout, requestTimeout)))
	var doubt *Error
	for pause := pauseMin; ; pause = min(2*pause, pauseMax) {
		got, failure := t.attemptInTurn(ctx, r, deadline)
		if failure == nil {
			return got, nil
		}
		retry := (failure.Executed == ExecutedNo || r.repeatable) && isTransient(failure)
		left := time.Until(deadline)
		switch {
		case r.target == "":
		case hasReason(failure, "OVERLOADED", "PARKING_FULL"):
			r.target, left = refusedTarget, left-repeatLeftMin
		case failure.Reason == "DEADLINE_EXCEEDED" && failure.Executed == ExecutedNo:
			retry = false // it was shed, and a repeat would have even less time
		}
		if !retry || left < pause || sleep(ctx, pause/2+rand.N(pause/2)) != nil {
			if doubt != nil && failure.Executed == ExecutedNo {
				failure.Executed, failure.Message = ExecutedUnknown, doubt.Message+"; then: "+failure.Message
			}
			failure.cause = errors.Join(failure.cause, ctx.Err())
			// The host reports a shared method that its deadline has interrupted like one that a move has.
			if failure.Reason == "WORKER_LOST" && left < pauseMin {
				failure.cause = errors.Join(failure.cause, context.DeadlineExceeded)
			}
			return response{}, failure
		}
		if failure.Executed != ExecutedNo {
			doubt = failure
		}
	}
}

// json sends a request, and decodes the body of the response into *result.
func (t *transport) json(ctx context.Context, r request, result any) error {
	got, err := t.do(ctx, r)
	if err != nil {
		return err
	}
	return readJSON(got.data, result)
}

func readJSON(data []byte, result any) error {
	if err := json.Unmarshal(data, result); err != nil {
		return newError("INTERNAL", ExecutedUnknown, "the sidecar's answer cannot be read: %w", err)
	}
	return nil
}

// attemptInTurn makes an attempt once the pool has a connection for it.
func (t *transport) attemptInTurn(ctx context.Context, r request, deadline time.Time) (response, *Error) {
	timeout := time.Until(deadline)
	if r.unqueued || r.streamed {
		return t.attempt(ctx, r, timeout)
	}
	var ok bool
	if r.crowded, ok = t.pool.take(ctx, r.target, deadline); !ok && ctx.Err() != nil {
		return response{}, interrupted(ctx, nil, ExecutedNo)
	} else if !ok {
		const format = "overloaded: it waited too long for one of this client's %d connections: %w"
		return response{}, newError("DEADLINE_EXCEEDED", ExecutedNo, format, connectionsMax, context.DeadlineExceeded)
	}
	left := time.Until(deadline)
	got, failure := t.attempt(ctx, r, left)
	t.pool.release(r.target, timeout, left, failure != nil && failure.Reason == "DEADLINE_EXCEEDED")
	return got, failure
}

func (t *transport) attempt(ctx context.Context, r request, left time.Duration) (response, *Error) {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	if ctx.Err() != nil {
		return response{}, interrupted(ctx, nil, ExecutedNo)
	}
	if t.life.Err() != nil {
		return response{}, newError("CANCELLED", ExecutedNo, "%w", ErrClosed)
	}
	ctx, interrupt := context.WithCancelCause(httptrace.WithClientTrace(ctx, trace))
	detach := context.AfterFunc(t.life, func() { interrupt(ErrClosed) })
	cancel := func(cause error) {
		if interrupt(cause); !detach() && t.life.Err() != nil {
			t.close() // this request may have opened a connection since
		}
	}
	timer := time.AfterFunc(left+grace, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()
	got, err := t.roundTrip(ctx, r, left)
	accepted := err == nil && (got.StatusCode == http.StatusOK || slices.Contains(r.accept, got.StatusCode))
	if accepted && r.streamed && got.StatusCode == http.StatusOK {
		got.Body = cancelOnClose{got.Body, cancel}
		return got, nil
	}
	defer cancel(nil)
	if err == nil {
		got.data, err = readBody(got.Body, got.ContentLength)
		_ = got.Body.Close()
	}
	switch {
	case err != nil && connected.Load():
		return got, interrupted(ctx, err, ExecutedUnknown)
	case err != nil:
		return got, interrupted(ctx, err, ExecutedNo)
	case !accepted:
		return got, failureOf(got)
	}
	return got, nil
}

func (t *transport) roundTrip(ctx context.Context, r request, left time.Duration) (got response, err error) {
	query := url.Values{"timeout_ms": {strconv.FormatInt(max(1, left.Milliseconds()), 10)}}
	maps.Copy(query, r.query)
	address := t.url + r.path + "?" + query.Encode()
	outgoing, err := http.NewRequestWithContext(ctx, r.method, address, bytes.NewReader(r.body))
	if err != nil {
		return got, err
	}
	maps.Copy(outgoing.Header, r.header)
	if r.crowded {
		outgoing.Header.Set("Parti-Crowded", "1")
	}
	got.sentAt = time.Now()
	if r.unqueued || r.streamed {
		got.Response, err = t.unqueued.RoundTrip(outgoing)
	} else {
		got.Response, err = t.queued.RoundTrip(outgoing)
	}
	return got, err
}

// cancelOnClose is the body of a streamed response. Close also interrupts a Read.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (c cancelOnClose) Close() error {
	c.cancel(nil)
	return c.ReadCloser.Close()
}

// interrupted returns the error for a request that its context or its connection has ended.
func interrupted(ctx context.Context, err error, executed Executed) *Error {
	switch cause := context.Cause(ctx); {
	case cause == nil && errors.Is(err, ErrClosed):
		return newError("CANCELLED", executed, "%w", err)
	// An errgroup cancels with the error of another call, whose deadline was not this one's.
	case errors.Is(cause, context.DeadlineExceeded) && ReasonOf(cause) == "":
		return newError("DEADLINE_EXCEEDED", executed, "%w", cause)
	case cause != nil:
		return newError("CANCELLED", executed, "%w", cause)
	}
	return newError("CONNECTION_LOST", executed, "the connection to the sidecar failed: %w", err)
}

func failureOf(got response) *Error {
	var failure Error
	if json.Unmarshal(got.data, &failure) == nil && failure.Reason != "" {
		return &failure
	}
	// The HTTP server refuses some requests itself, before a route sees them.
	reason, executed := "INVALID_ARGUMENT", ExecutedNo
	if got.StatusCode >= http.StatusInternalServerError {
		reason, executed = "INTERNAL", ExecutedUnknown
	} else if got.StatusCode == http.StatusRequestEntityTooLarge {
		reason = "PAYLOAD_TOO_LARGE"
	}
	return newError(reason, executed, "HTTP status %d: %.1000s", got.StatusCode, got.data)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// number returns a numeric header of a response, or 0.
func (r response) number(header string) int64 {
	n, _ := strconv.ParseInt(r.Header.Get(header), 10, 64)
	return n
}

// readBody reads a whole body. With a declared length, it allocates once instead of growing.
func readBody(body io.Reader, length int64) ([]byte, error) {
	data := bytes.NewBuffer(make([]byte, 0, min(max(length, 0), readBytesMax)+bytes.MinRead))
	_, err := data.ReadFrom(body)
	return data.Bytes(), err
}
