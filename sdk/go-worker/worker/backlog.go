package worker

import (
	"math"
	"slices"
	"time"
)

// These are the values of parti_common/overload.py, which explains the rule.
const (
	backlogSamples  = 256 // handler times that a lane remembers
	backlogOutliers = 5   // the longest of them, which the estimate leaves out
	promptShare     = 5   // a message is not at risk before it has waited a fifth of its timeout

	forever time.Duration = math.MaxInt64 // the time left without a deadline
)

// backlog decides which messages an overloaded lane refuses. Without it, the lane would start each
// message just before its deadline, and answer none. It refuses nothing until a message has missed
// its deadline, and it ends with its lane.
type backlog struct {
	times  []time.Duration
	missed time.Duration // the longest timeout of a message that has missed its deadline
}

// ended records a handler's time, and the time that its message had left at the end.
func (b *backlog) ended(took, left, timeout time.Duration) {
	if took <= timeout { // a stall says nothing about the next message
		b.times = append(b.times[len(b.times)/backlogSamples:], took)
	}
	if left <= 0 {
		b.missed = max(b.missed, timeout)
	}
}

// refuses reports whether to refuse the oldest message, which could start now. Some messages are
// waiting behind it, and the newest of them has lastLeft left. An expired message is always refused.
func (b *backlog) refuses(left, timeout time.Duration, waiting int, lastLeft time.Duration) bool {
	if left <= 0 {
		b.missed = max(b.missed, timeout)
		return true
	}
	if len(b.times) == 0 || left >= min(b.missed, lastLeft) {
		return false
	}
	sorted := slices.Sorted(slices.Values(b.times))[:max(1, len(b.times)-backlogOutliers)]
	var sum time.Duration
	for _, each := range sorted {
		sum += each
	}
	// If some message must fail anyway, let it be the one with less time.
	surplus := sum/time.Duration(len(sorted))*time.Duration(waiting)+sorted[len(sorted)-1] > lastLeft
	return left <= sorted[0] || surplus && left < min(b.missed/2, timeout-timeout/promptShare)
}
