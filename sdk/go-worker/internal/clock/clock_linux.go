// Package clock reads the clock of leases.
package clock

import "golang.org/x/sys/unix"

// Shared reports whether a sidecar on this machine is expected to read the same clock.
const Shared = true

// Now returns the milliseconds of CLOCK_BOOTTIME, which keeps counting while the machine sleeps.
func Now() int64 {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic("parti: CLOCK_BOOTTIME cannot be read: " + err.Error())
	}
	return now.Nano() / 1e6
}
