package worker

import (
	"context"
	"testing"
	"testing/synctest"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

const (
	leaseMs   = 2000
	renewalMs = 400
	transitMs = 3
)

// overrun returns by how much a lease that is read delay ms after it was written ends too late.
func overrun(c *sidecarClock, written, ahead, delay int64) int64 {
	l := &pb.Lease{WrittenBoottimeMs: uint64(written), UntilBoottimeMs: uint64(written + leaseMs)}
	return c.local(l, written+ahead+delay) - (written + ahead + leaseMs)
}

func TestNoOffsetOrPauseExtendsALease(t *testing.T) {
	for _, ahead := range []int64{0, 1000, -1000, 3_600_000, -3_600_000} {
		for _, welcomeMs := range []int64{transitMs, 3000} {
			for _, unread := range []int64{1, clockSamples, 5 * clockSamples} {
				now := int64(36_000_000) // the sidecar's time
				c := newSidecarClock(uint64(now), now+ahead-transitMs, now+ahead+welcomeMs)
				now += welcomeMs
				var late int64
				for _, pile := range []int64{1, 1, unread, 1} {
					for range clockSamples {
						for left := pile - 1; left >= 0; left-- {
							now += renewalMs
							if late = overrun(&c, now, ahead, left*renewalMs+transitMs); late > transitMs {
								t.Fatalf("offset %d, welcome %d, %d unread: %d ms late", ahead, welcomeMs, unread, late)
							}
						}
					}
				}
				if c.differs && late < 0 {
					t.Errorf("offset %d, welcome %d, %d unread: still %d ms early", ahead, welcomeMs, unread, -late)
				}
			}
		}
	}
}

// After a pause, a revocation can be read before the lease's timer has fired.
func TestARevocationAfterTheLeaseIsNoMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cause error
		r := newRig(t, hooks(func(ctx context.Context, what string) error {
			if what == "background work" {
				<-ctx.Done()
				cause = context.Cause(ctx)
			}
			return nil
		}).worker()).start(1)
		r.lease.mu.Lock()
		r.lease.until = 0
		r.lease.mu.Unlock()
		r.play(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Epoch: 1}}})
		if cause != ErrLeaseExpired {
			t.Errorf("the cause is %v", cause)
		}
	})
}
