package parti

// This file reads server-sent events, and follows watches across lost connections.

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"strings"
	"time"
)

const (
	silenceMax            = time.Minute // the sidecar writes to an idle stream more often than this
	outageMax             = time.Minute // how long a watch or a wait for a lock retries without an answer
	reconnectPause        = 100 * time.Millisecond
	reconnectPauseMax     = 2 * time.Second
	stableAfter           = time.Second // a stream that lasts this long resets the backoff
	interruptionsLoggedAt = 4
)

// reconnects is the backoff of a stream that is opened again whenever it is interrupted.
type reconnects struct {
	count    int
	last     time.Duration
	openedAt time.Time
}

// pause returns the pause after an interruption, and warns once if several follow each other.
func (r *reconnects) pause(cause error) time.Duration {
	if time.Since(r.openedAt) >= stableAfter {
		*r = reconnects{}
	}
	if r.count++; r.count == interruptionsLoggedAt {
		slog.Warn("parti: a stream keeps being interrupted, and is opened again", "error", cause)
	}
	r.last = min(max(2*r.last, reconnectPause), reconnectPauseMax)
	r.openedAt = time.Now().Add(r.last)
	return r.last
}

type event struct {
	name, id string
	data     []byte
}

// events reads the body of one response.
type events struct {
	ctx    context.Context
	body   io.Closer
	reader *bufio.Reader
}

func (t *transport) open(ctx context.Context, r request) (*events, error) {
	r.streamed = true
	got, err := t.do(ctx, r)
	if err != nil {
		return nil, err
	}
	if got.StatusCode != http.StatusOK {
		return nil, decodeEntityError(got.data)
	}
	return &events{ctx, got.Body, bufio.NewReader(got.Body)}, nil
}

func (e *events) close() { _ = e.body.Close() }

// line returns the next line. If it has to wait for one, a long silence closes the body.
func (e *events) line() (string, error) {
	if arrived, _ := e.reader.Peek(e.reader.Buffered()); bytes.IndexByte(arrived, '\n') < 0 {
		defer time.AfterFunc(silenceMax, e.close).Stop()
	}
	return e.reader.ReadString('\n')
}

// next returns the next event. An event named "error", and the end of the body, are errors.
func (e *events) next() (got event, err error) {
	for {
		text, err := e.line()
		if err != nil {
			return got, interrupted(e.ctx, err, ExecutedUnknown)
		}
		field, value, _ := strings.Cut(strings.TrimSuffix(text, "\n"), ":")
		switch value = strings.TrimPrefix(value, " "); {
		case field == "event":
			got.name = value
		case field == "id":
			got.id = value
		case field == "data":
			got.data = []byte(value)
		case text == "\n" && got.name == "error":
			var failure struct {
				Error
				DiedMs json.Number `json:"worker_died_ms"`
			}
			if json.Unmarshal(got.data, &failure) == nil && failure.Reason != "" {
				failure.diedMs = failure.DiedMs.String()
				return got, &failure.Error
			}
			return got, decodeEntityError(got.data)
		case text == "\n" && got.data != nil:
			return got, nil
		}
	}
}

// each passes each event to yield, until the event "end" or until yield returns false.
func (t *transport) each(ctx context.Context, r request, yield func(event) bool) error {
	stream, err := t.open(ctx, r)
	if err != nil {
		return err
	}
	defer stream.close()
	for {
		got, err := stream.next()
		if err != nil || got.name == "end" || !yield(got) {
			return err
		}
	}
}

// follow yields the decoded events of a watch; an error is the last element. After a lost
// connection it resumes behind the last event's id.
func follow[T any](ctx context.Context, t *transport, r request) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var backoff reconnects
		for {
			answered := false
			err := t.each(ctx, r, func(got event) bool {
				if answered, r.timeout = true, outageMax; got.id != "" {
					r.header = http.Header{"Last-Event-Id": {got.id}}
					r.query.Del("after")
				}
				var value T
				err := readJSON(got.data, &value)
				return yield(value, err) && err == nil
			})
			if err == nil {
				return
			}
			if !answered || !isTransient(err) {
				yield(*new(T), err)
				return
			}
			_ = sleep(ctx, backoff.pause(err)) // the next request reports an ended context
		}
	}
}

// textOrBytes returns a field that the sidecar writes as text, or else as NAME_base64.
func textOrBytes(text string, raw []byte) []byte {
	if raw != nil {
		return raw
	}
	return []byte(text)
}
