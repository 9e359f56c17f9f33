package parti

// This file ends the streams that seem to crash their workers.

import (
	"errors"
	"time"
)

const (
	callDeathsMax = 2
	// One more, so that a fatal call does not end the subscriptions of its partition.
	subscriptionDeathsMax = callDeathsMax + 1
	// A subscription that has lasted this long is not held responsible for a death.
	earlyDeathWithin = 10 * time.Second
)

// deaths counts the workers that have died with one stream.
type deaths int

// count notes the error that has interrupted a stream. At the limit, it returns the final one.
func (d *deaths) count(err error, limit deaths) error {
	if failure := new(Error); errors.As(err, &failure) && failure.died {
		*d++
	}
	if *d < limit {
		return nil
	}
	return newError("HANDLER_FAILED", ExecutedUnknown, "%d workers died while they held this call, so it is not sent again", *d)
}

// countEarly is count for a subscription, which was interrupted this long after its first event.
func (d *deaths) countEarly(err error, lasted time.Duration) error {
	if lasted >= earlyDeathWithin {
		*d = 0
		return nil
	}
	return d.count(err, subscriptionDeathsMax)
}
