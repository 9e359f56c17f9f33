package worker

import "sync/atomic"

// Monitor collects the figures of one worker, for metrics and probes. Set [Worker.Monitor] to a zero
// Monitor, and read it from any goroutine, also before and after Serve.
type Monitor struct {
	attached                          atomic.Pointer[attachment]
	partitions, items, running, stuck atomic.Int64
	attachments, workFailures, panics atomic.Int64
	succeeded, failed, refused, shed  atomic.Int64
}

// Stats are the figures of a worker.
type Stats struct {
	// Attached is true while the worker has a stream to its sidecar.
	Attached bool
	// LeaseHeld is true while messages and items may start.
	LeaseHeld bool

	// Gauges.
	Partitions int64 // that are open and not leaving
	Items      int64 // whose function is running
	Running    int64 // handlers
	Stuck      int64 // functions that still run 5 seconds after their context has ended

	// Counters.
	Attachments  int64 // more than one means that the sidecar was lost
	Succeeded    int64 // messages whose handler returned a reply
	Failed       int64 // messages whose handler returned an error or panicked
	Refused      int64 // messages that were given back without running
	Shed         int64 // those of them that had too little time left
	WorkFailures int64 // errors and panics of items, background work, Open, Prepare, Memory and Close
	Panics       int64 // of all application code
}

// Stats returns the current figures.
func (m *Monitor) Stats() Stats {
	a := m.attached.Load()
	return Stats{
		Attached: a != nil, LeaseHeld: a != nil && a.lease.held(),
		Partitions: m.partitions.Load(), Items: m.items.Load(), Running: m.running.Load(), Stuck: m.stuck.Load(),
		Attachments: m.attachments.Load(), WorkFailures: m.workFailures.Load(), Panics: m.panics.Load(),
		Succeeded: m.succeeded.Load(), Failed: m.failed.Load(), Refused: m.refused.Load(), Shed: m.shed.Load(),
	}
}
