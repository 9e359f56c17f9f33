package worker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Message is a message for a handler.
type Message struct {
	Partition int
	// Epoch is the fencing token. Store it with the data that the message changes, and reject
	// writes with a smaller one.
	Epoch int64
	// Key is empty if the message was sent to a partition.
	Key     string
	Data    []byte
	Headers map[string]string
	// Grant is the ownership under which the message runs.
	Grant *Grant

	id       uint64
	timeout  time.Duration // the time that it had when it arrived
	deadline time.Time     // zero: none
	expires  time.Time     // it waits no longer than this
	began    time.Time
	overdue  time.Duration // since its context has ended; server.watch writes it under server.mu
	caller   caller
	ctx      *lazyContext // set under server.mu when the handler starts

	mu      sync.Mutex
	joined  []byte        // the chunks for a sender that reads no stream
	broken  error         // why the reply cannot be complete
	room    int           // what is left of the window of a streamed reply
	widened chan struct{} // nil unless the sender reads a stream
}

var (
	errReaderLeft = errors.New("parti: the reader of the stream has left")
	errNoHandler  = errors.New("parti: a reply can be written only while a worker runs its handler")
)

// Write sends p as one chunk of the reply, and waits while the reader is 64 KiB behind. It fails
// once the handler's context has ended. What the handler returns is the last chunk, unless it is
// empty. A sender that does not read a stream gets all chunks joined.
func (m *Message) Write(p []byte) (int, error) {
	if m.ctx == nil {
		return 0, errNoHandler
	}
	e := m.Grant.epoch
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.widened != nil && m.room <= 0 && m.ctx.Err() == nil {
		m.mu.Unlock()
		select {
		case <-m.widened:
		case <-m.ctx.Done():
		}
		m.mu.Lock()
	}
	if m.broken == nil {
		m.broken = context.Cause(m.ctx)
	}
	if m.broken == nil {
		m.broken = e.checkReply(len(m.joined) + len(p))
	}
	if m.broken != nil {
		return 0, m.broken
	}
	if m.widened == nil {
		m.joined = append(m.joined, p...)
		return len(p), nil
	}
	e.out.chunk(m.id, copyOfReply(p))
	if m.room -= len(p) + chunkOverhead; m.room > 0 {
		notify(m.widened) // for another goroutine that waits in Write
	}
	return len(p), nil
}

// left returns the time until the deadline.
func (m *Message) left(now time.Time) time.Duration {
	if m.deadline.IsZero() {
		return forever
	}
	return m.deadline.Sub(now)
}

func (m *Message) widen(bytes int) {
	m.mu.Lock()
	m.room += bytes
	m.mu.Unlock()
	notify(m.widened)
}

// finish ends the writing, and returns the payload of the result. If a chunk could not be written,
// the message fails even though its handler has ignored that.
func (m *Message) finish(e *epoch, last []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	broken := m.broken
	m.broken = errNoHandler
	if broken == nil {
		broken = e.checkReply(len(m.joined) + len(last))
	}
	if broken != nil {
		return nil, broken
	}
	if len(m.joined) > 0 {
		return append(m.joined, last...), nil
	}
	return copyOfReply(last), nil // the next handler may reuse its buffer
}

func (e *epoch) checkReply(size int) error {
	if limit := int(e.welcome.PayloadBytesMax); size > limit {
		return fmt.Errorf("the reply has %d bytes, the limit is %d", size, limit)
	}
	return nil
}
