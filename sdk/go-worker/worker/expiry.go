package worker

// This file refuses the messages that still wait just before their deadline. That frees their
// credits, and their senders learn in time that they did not run.

import (
	"slices"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// expireAt makes sure that expire runs at this time, or earlier. It needs a.mu.
func (a *attachment) expireAt(due time.Time) {
	if due.IsZero() || !a.nextExpiry.IsZero() && !due.Before(a.nextExpiry) {
		return
	}
	if a.nextExpiry = due; a.expiry == nil {
		a.expiry = time.AfterFunc(time.Until(due), a.expire)
	} else {
		a.expiry.Reset(time.Until(due))
	}
}

// expire refuses the waiting messages that are due, and sets the timer for the others.
func (a *attachment) expire() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.nextExpiry = time.Time{}
	soon, text := time.Now().Add(expiryStep), "overloaded: it waited behind other messages until its deadline"
	if !a.lease.held() {
		text = "it waited for the worker's lease until its deadline"
	}
	for _, e := range a.epochs {
		for _, l := range e.lanes {
			l.queue = slices.DeleteFunc(l.queue, func(m *Message) bool {
				if m.expires.IsZero() || m.expires.After(soon) {
					a.expireAt(m.expires)
					return false
				}
				l.backlog.missed = max(l.backlog.missed, m.timeout)
				a.shed(m, text)
				return true
			})
		}
	}
}

// shed refuses a message for lack of time, with the reason that no client repeats. It needs a.mu.
func (a *attachment) shed(m *Message, text string) {
	a.Monitor.shed.Add(1)
	a.refuse(m, pb.Reason_REASON_DEADLINE_EXCEEDED, text)
}
