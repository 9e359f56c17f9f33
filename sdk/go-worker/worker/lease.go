package worker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/internal/clock"
	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// lease is the time until which work may start during one attachment. It expires by this process's
// clock, because a frozen sidecar cannot report that.
type lease struct {
	mu      sync.Mutex
	until   int64
	term    context.Context // ends when the lease expires; nil while it is expired
	endTerm context.CancelFunc
	timer   *time.Timer
	renewed chan struct{} // closed when the next term begins
}

func newLease() *lease {
	l := &lease{renewed: make(chan struct{})}
	l.timer = time.AfterFunc(time.Hour, l.watch)
	l.timer.Stop()
	return l
}

// current returns the context of the running term, or nil. It needs l.mu.
func (l *lease) current() context.Context {
	if l.term != nil && clock.Now() >= l.until {
		l.endTerm()
		l.term = nil
	}
	return l.term
}

func (l *lease) held() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current() != nil
}

// watch ends the term if it is over, and otherwise sets the timer to its end.
func (l *lease) watch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current() != nil {
		l.timer.Reset(time.Duration(l.until-clock.Now()) * time.Millisecond)
	}
}

// set stores a new end of the lease, even a past one.
func (l *lease) set(until int64) {
	l.mu.Lock()
	if l.current() == nil && clock.Now() < until {
		l.term, l.endTerm = context.WithCancel(context.Background())
		close(l.renewed)
		l.renewed = make(chan struct{})
	}
	l.until = until
	l.mu.Unlock()
	l.watch()
}

// drop lets nothing further begin. It leaves running work to the cancellation that follows.
func (l *lease) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = 0
}

// wait waits until the lease holds, and returns a context that ends when it expires. It returns
// nil if ctx ends first.
func (l *lease) wait(ctx context.Context) context.Context {
	for {
		l.mu.Lock()
		term, renewed := l.current(), l.renewed
		l.mu.Unlock()
		if ctx.Err() != nil {
			return nil
		}
		if term != nil {
			return term
		}
		select {
		case <-renewed:
		case <-ctx.Done():
		}
	}
}

const clockSamples = 16

// sidecarClock converts times of the sidecar's clock to this process's clock. The two differ in a
// virtual machine, in a time namespace, and on systems other than Linux.
//
// A lease cannot arrive before it was written, so each one gives an upper bound of the offset, and
// the smallest recent one is used. Until there are enough of them, the lower bound from the welcome
// is used, which can only end a lease early.
//
// The clocks count as the same if the welcome's bounds allow that. A slow welcome can thus hide an
// offset, so the upper bound still shortens the leases if it proves that this clock is behind.
type sidecarClock struct {
	differs bool
	least   int64
	most    []int64

	lastWritten, lastRead int64
}

// newSidecarClock estimates the offset from a welcome that was written between two local times.
func newSidecarClock(written uint64, asked, answered int64) sidecarClock {
	least, most := asked-int64(written)-1, answered-int64(written)
	return sidecarClock{differs: written != 0 && (least > 0 || most < 0), least: least, most: []int64{most}}
}

// local returns the local end of a lease that has arrived at the local time now.
func (c *sidecarClock) local(l *pb.Lease, now int64) int64 {
	until := int64(l.UntilBoottimeMs)
	if l.WrittenBoottimeMs != 0 {
		c.addSample(int64(l.WrittenBoottimeMs), now)
	}
	if !c.differs {
		return until + min(0, slices.Min(c.most))
	}
	if len(c.most) < clockSamples {
		return until + c.least
	}
	return until + slices.Min(c.most)
}

// addSample records a lease's upper bound. Leases that have piled up during a pause count as one:
// they were all read late, and would otherwise displace the accurate samples.
func (c *sidecarClock) addSample(written, now int64) {
	if c.lastWritten != 0 && 2*(now-c.lastRead) < written-c.lastWritten {
		c.most = c.most[:len(c.most)-1]
	}
	c.lastWritten, c.lastRead = written, now
	c.most = append(c.most[max(0, len(c.most)+1-clockSamples):], now-written)
}
