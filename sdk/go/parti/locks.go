package parti

// This file has locks and elections. An election is a lock whose holder publishes a value.

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strconv"
	"sync"
	"time"
)

const (
	lockTTL     = 10 * time.Second
	lockWait    = 10 * time.Second // of one request
	releaseWait = 5 * time.Second
	lockRetry   = 50 * time.Millisecond
)

// LockOption changes how a lock is acquired.
type LockOption func(*acquisition)

// WithTTL sets how long a lock outlives a holder that has crashed. The default is 10 seconds.
func WithTTL(ttl time.Duration) LockOption { return func(a *acquisition) { a.ttl = ttl } }

type acquisition struct {
	transport *transport
	name      string
	value     []byte
	ttl       time.Duration
	session   int64
}

type grant struct {
	Held           bool
	Session, Token int64
	ValidMs        int64 `json:"valid_ms"`
	until          time.Time
}

// Lock is a held lock. It is renewed in the background until Release.
type Lock struct {
	// Token rises from holder to holder. Let the protected resource refuse smaller ones, because a
	// frozen process cannot notice a loss.
	Token int64

	acquisition
	ctx context.Context
	end context.CancelCauseFunc

	mutex      sync.Mutex
	validUntil time.Time
}

// Lock waits for a lock until ctx ends. Waiters are served in order of arrival. One that is paused
// for longer than its TTL queues again.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return c.Elect(ctx, name, nil, options...)
}

// TryLock returns a lock if it is free, and [ErrLocked] otherwise.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	a := c.newAcquisition(name, nil, options)
	lock, err := a.ask(ctx, 0)
	if lock == nil && err == nil {
		a.release() // the session of a grant that came too late
		err = ErrLocked
	}
	return lock, err
}

// Elect waits until this candidate leads an election, and publishes its value. Release resigns.
func (c *Client) Elect(ctx context.Context, name string, value []byte, options ...LockOption) (*Lock, error) {
	a := c.newAcquisition(name, value, options)
	for answeredAt := time.Now(); ctx.Err() == nil; {
		// The first request hardly waits and is not cancelled, so that its session can be released.
		parent, wait := context.WithoutCancel(ctx), time.Millisecond
		if a.session != 0 {
			parent, wait = ctx, lockWait
		}
		attempt, cancel := context.WithTimeout(parent, wait+requestTimeout)
		lock, err := a.ask(attempt, wait)
		cancel()
		switch {
		case lock != nil:
			return lock, nil
		case err == nil:
			answeredAt = time.Now()
		case hasReason(err, "SESSION_OVER"):
			a.session = 0
			_ = sleep(ctx, lockRetry)
		case ctx.Err() == nil && (!isTransient(err) || time.Since(answeredAt) > outageMax):
			a.release()
			return nil, err
		default:
			_ = sleep(ctx, lockRetry)
		}
	}
	a.release()
	return nil, interrupted(ctx, nil, ExecutedNo)
}

func (c *Client) newAcquisition(name string, value []byte, options []LockOption) *acquisition {
	a := &acquisition{transport: c.transport, name: name, value: value, ttl: lockTTL}
	for _, apply := range options {
		apply(a)
	}
	return a
}

func (a *acquisition) request(action string) request {
	query := url.Values{}
	if a.session != 0 {
		query.Set("session", strconv.FormatInt(a.session, 10))
	}
	return request{method: "POST", path: "/v1/lock/" + action, query: query, repeatable: true, unqueued: true}
}

// ask requests the lock once. It returns nil and no error if the lock is still taken, or if the
// grant has expired before it was read, as after a pause of this process.
func (a *acquisition) ask(ctx context.Context, wait time.Duration) (*Lock, error) {
	r := a.request("acquire")
	r.query.Set("name", a.name)
	r.query.Set("ttl_ms", strconv.FormatInt(a.ttl.Milliseconds(), 10))
	r.query.Set("wait_ms", strconv.FormatInt(wait.Milliseconds(), 10))
	// Without waiting, a repeat would find the lock taken by the first attempt.
	r.body, r.repeatable = a.value, wait > 0
	got, err := a.grant(ctx, r)
	if err != nil {
		return nil, err
	}
	if a.session = got.Session; !got.Held || time.Until(got.until) <= 0 {
		return nil, nil
	}
	lock := &Lock{Token: got.Token, acquisition: *a, validUntil: got.until}
	lock.ctx, lock.end = context.WithCancelCause(context.WithoutCancel(ctx))
	go lock.renew()
	return lock, nil
}

// grant acquires or renews. The validity counts from before the attempt that was answered.
func (a *acquisition) grant(ctx context.Context, r request) (g grant, err error) {
	got, err := a.transport.do(ctx, r)
	if err == nil {
		err = readJSON(got.data, &g)
	}
	g.until = got.sentAt.Add(time.Duration(g.ValidMs) * time.Millisecond)
	return g, err
}

// release ends the session. A failure is ignored, because the session then expires.
func (a *acquisition) release() {
	if a.session != 0 {
		ctx, cancel := context.WithTimeout(context.Background(), releaseWait)
		defer cancel()
		_, _ = a.transport.do(ctx, a.request("release"))
	}
}

// Context returns a context that ends at Release, or with the cause [ErrLockLost] before the next
// holder can begin.
func (l *Lock) Context() context.Context { return l.ctx }

// Held reports whether the lock is held. It reads the clock, so it is also right after a pause of
// the process.
func (l *Lock) Held() bool {
	if l.left() <= 0 {
		l.lose("it was not renewed in time")
	}
	return l.ctx.Err() == nil
}

// Release releases the lock. It returns [ErrLockLost] if the lock was lost before.
func (l *Lock) Release() error {
	if l.Held() {
		l.end(nil)
	}
	l.release()
	if cause := context.Cause(l.ctx); errors.Is(cause, ErrLockLost) {
		return cause
	}
	return nil
}

func (l *Lock) lose(why string) { l.end(fmt.Errorf("%w: %s: %s", ErrLockLost, l.name, why)) }

func (l *Lock) left() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return time.Until(l.validUntil)
}

func (l *Lock) renew() {
	expiry := time.AfterFunc(l.left(), func() { l.lose("it was not renewed in time") })
	defer expiry.Stop()
	defer context.AfterFunc(l.transport.life, func() { l.lose("its client is closed") })()
	for pause := l.left() / 3; sleep(l.ctx, pause) == nil && l.Held(); {
		attempt, cancel := context.WithTimeout(l.ctx, max(lockRetry, l.left()/2))
		got, err := l.grant(attempt, l.request("renew"))
		cancel()
		if pause = lockRetry; hasReason(err, "SESSION_OVER") {
			l.lose("its session has expired")
		} else if err == nil {
			l.mutex.Lock()
			l.validUntil = got.until
			l.mutex.Unlock()
			expiry.Reset(l.left())
			pause = l.left() / 3
		}
	}
}

// Holder is the holder of a lock, or the leader of an election.
type Holder struct {
	Token int64
	Value []byte
}

type lockState struct {
	item
	Held  bool
	Token int64
}

func (s lockState) holder() *Holder {
	if !s.Held {
		return nil
	}
	return &Holder{s.Token, s.entry().Value}
}

// Holder returns the holder of a lock or the leader of an election, or nil.
func (c *Client) Holder(ctx context.Context, name string) (*Holder, error) {
	var state lockState
	err := c.transport.json(ctx, read("/v1/lock", url.Values{"name": {name}}), &state)
	return state.holder(), err
}

// Observe yields the holder of a lock, or nil, now and whenever it changes, until ctx ends; an
// error is the last element. It may skip a short-lived holder.
func (c *Client) Observe(ctx context.Context, name string) iter.Seq2[*Holder, error] {
	return func(yield func(*Holder, error) bool) {
		last := int64(-1)
		for state, err := range follow[lockState](ctx, c.transport, read("/v1/lock/watch", url.Values{"name": {name}})) {
			if (err != nil || state.Token != last) && !yield(state.holder(), err) {
				return
			}
			last = state.Token
		}
	}
}
