package worker

import (
	"math"
	"slices"
	"time"
)

// These are the values of parti_common/overload.py, which explains the rule.
const (
	backlogSamples = 32                    // handler times from which the usual one is estimated
	backlogMargin  = 12                    // a message that has this many usual handler times left always starts
	returnTime     = 20 * time.Millisecond // allowed for an answer's way to its caller
	failedWeight   = 1.0 / 64              // of one message in the moving share of failed messages
	calmShare      = 1e-4                  // below this share, shedding ends
	heavyShare     = 0.25                  // above this share, the queue is kept half as long

	forever time.Duration = math.MaxInt64 // the time left without a deadline
)

// backlog decides which messages an overloaded lane refuses. Without it, the lane would start each
// message just before its deadline, and answer none. It refuses nothing until a message has missed
// its deadline, so a wrong estimate cannot harm a lane that keeps up.
type backlog struct {
	times  [backlogSamples]time.Duration
	count  int
	failed float64
}

// ended records a handler's time, and the time that its message had left at the end.
func (b *backlog) ended(took, left time.Duration) {
	b.times[b.count%backlogSamples] = took
	if b.count++; left <= 0 {
		b.missed()
	}
}

// missed records that a message got no answer in time.
func (b *backlog) missed() { b.failed += (1 - b.failed) * failedWeight }

// refuses reports whether to refuse the oldest message, which could start now. Some messages are
// waiting behind it, and the newest of them has lastLeft left. An expired message is always refused.
func (b *backlog) refuses(left time.Duration, waiting int, lastLeft time.Duration) bool {
	shedding := b.failed > calmShare
	if left <= 0 || waiting > 0 && shedding && b.tooLate(left, waiting, lastLeft) {
		b.missed()
		return true
	}
	if shedding {
		b.failed *= 1 - failedWeight
	}
	return false
}

func (b *backlog) tooLate(left time.Duration, waiting int, lastLeft time.Duration) bool {
	if b.count < 2 { // a single time may be the exception that began the queue
		return false
	}
	shortest, usual := b.estimate()
	work := time.Duration(waiting+1) * usual
	if b.failed > heavyShare {
		work *= 2
	}
	// If some message must fail anyway, let it be the one with less time.
	atRisk, surplus := left < backlogMargin*usual+returnTime, lastLeft < work+returnTime
	return left < shortest || atRisk && surplus && left <= lastLeft
}

// estimate returns the shortest and the usual handler time. It leaves out the longest times,
// because a rare long call says nothing about the next one.
func (b *backlog) estimate() (shortest, usual time.Duration) {
	copied := b.times
	times := copied[:min(b.count, backlogSamples)]
	slices.Sort(times)
	times = times[:len(times)*7/8]
	for _, each := range times {
		usual += each
	}
	return times[0], usual / time.Duration(len(times))
}
