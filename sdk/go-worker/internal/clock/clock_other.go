//go:build !linux

// Package clock reads the clock of leases.
package clock

import "time"

// Shared reports whether a sidecar on this machine is expected to read the same clock.
const Shared = false

var start = time.Now()

// Now returns the milliseconds of a monotonic clock. It is never 0, which means "unset" in frames.
func Now() int64 { return time.Since(start).Milliseconds() + 1 }
