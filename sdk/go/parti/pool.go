package parti

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	connectionsMax      = 1024
	connectionsReserved = 256 // the last ones, which are for targets that answer
	expiryLeadMax       = 250 * time.Millisecond

	// refusedTarget is the one target of all requests that the sidecar has refused as overloaded.
	refusedTarget = "refused"
)

// pool shares a client's connections among the targets of its requests, such as keys and entities.
//
// A target gets a connection only while it has fewer than are free, so slow targets leave some for
// the others. Very many slow targets could still take one each. Therefore a request that takes a
// reserved connection is marked as crowded, and the sidecar refuses it if its partition is slow.
// Its repeats never take a reserved one.
type pool struct {
	mu      sync.Mutex
	size    int
	taken   int
	targets map[string]*poolTarget
	turns   list.List // the targets with waiters, in the order in which they are served
	waiting int
	cutoff  cutoff // for the targets without a connection
}

type poolTarget struct {
	name    string
	taken   int
	waiters list.List
	turn    *list.Element
	cutoff  cutoff
}

// cutoff decides when a queue refuses requests that have used half of their time. It is the rule of
// parti_shard/messages/shedding.py, and ends when nothing waits.
type cutoff struct {
	timeout  time.Duration // the longest one that a request has missed after a long wait
	since    time.Time
	answered int
}

func (c *cutoff) missed(timeout time.Duration) {
	*c = cutoff{timeout: max(c.timeout, timeout), since: time.Now()}
}

// refuses decides on the first of the waiting requests, while ahead others are unanswered.
func (c *cutoff) refuses(w *poolWaiter, waiting, ahead int) bool {
	span, left := time.Since(c.since), time.Until(w.deadline)
	each := span / time.Duration(max(1, c.answered))
	return left <= min(w.timeout, c.timeout)/2 &&
		(span < c.timeout/2 || each*time.Duration(ahead+1) > left || each*time.Duration(ahead+waiting) > w.timeout)
}

type poolWaiter struct {
	deadline time.Time
	timeout  time.Duration
	done     chan struct{}
	granted  bool
}

func newPool() *pool { return &pool{size: connectionsMax, targets: map[string]*poolTarget{}} }

// take waits for a connection, at most until shortly before the deadline. After ok, call release.
func (p *pool) take(ctx context.Context, name string, deadline time.Time) (crowded, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.targets[name]
	if t == nil {
		t = &poolTarget{name: name}
		p.targets[name] = t
	}
	if ok = p.grant(t); !ok {
		ok = p.wait(ctx, t, deadline)
	}
	return p.taken > p.size-connectionsReserved, ok
}

// release returns a connection, and serves the waiting targets in turn. The request had left of its
// timeout when it was sent, and is late if it was shed or has missed its deadline.
func (p *pool) release(name string, timeout, left time.Duration, late bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range []*cutoff{&p.cutoff, &p.targets[name].cutoff} {
		c.answered++
		if late && left < timeout/2 {
			c.missed(timeout)
		}
	}
	p.taken--
	p.targets[name].taken--
	p.tidy(p.targets[name])
	for t := p.next(); t != nil; t = p.next() {
		c, waiting, ahead := &t.cutoff, t.waiters.Len(), t.taken
		if t.taken == 0 {
			c, waiting, ahead = &p.cutoff, p.waiting, p.taken
		}
		w := t.waiters.Remove(t.waiters.Front()).(*poolWaiter)
		w.granted = !c.refuses(w, waiting, ahead) && p.grant(t)
		close(w.done)
		p.turns.MoveToBack(t.turn)
		p.tidy(t)
	}
}

// The methods below need p.mu.

func (p *pool) hasRoom(t *poolTarget) bool {
	free := p.size - p.taken
	if t.name == refusedTarget {
		free -= connectionsReserved
	}
	return t.taken < free
}

func (p *pool) grant(t *poolTarget) bool {
	if !p.hasRoom(t) {
		return false
	}
	p.taken, t.taken = p.taken+1, t.taken+1
	return true
}

// next returns the first waiting target that has room, or nil.
func (p *pool) next() *poolTarget {
	for turn := p.turns.Front(); turn != nil && p.taken < p.size; turn = turn.Next() {
		if t := turn.Value.(*poolTarget); p.hasRoom(t) {
			return t
		}
	}
	return nil
}

// wait queues a request, and reports whether it has got a connection. It unlocks p.mu meanwhile.
func (p *pool) wait(ctx context.Context, t *poolTarget, deadline time.Time) bool {
	w := &poolWaiter{deadline: deadline, timeout: time.Until(deadline), done: make(chan struct{})}
	queued := t.waiters.PushBack(w)
	if t.turn == nil {
		t.turn, t.cutoff = p.turns.PushBack(t), cutoff{}
	}
	p.waiting++
	p.mu.Unlock()
	select {
	case <-w.done:
	case <-ctx.Done():
	case <-time.After(w.timeout - min(w.timeout/10, expiryLeadMax)):
	}
	p.mu.Lock()
	p.waiting--
	select {
	case <-w.done:
	default:
		t.waiters.Remove(queued)
		p.tidy(t)
	}
	return w.granted
}

// tidy forgets what a target no longer needs.
func (p *pool) tidy(t *poolTarget) {
	if t.turn != nil && t.waiters.Len() == 0 {
		p.turns.Remove(t.turn)
		t.turn = nil
	}
	if t.turn == nil && t.taken == 0 {
		delete(p.targets, t.name)
	}
	if p.turns.Len() == 0 {
		p.cutoff = cutoff{}
	}
}
