package worker

// This file runs lanes on as few goroutines as their handlers allow. With a goroutine for each lane,
// the results of one frame would leave in many, and the sidecars pay for each frame.
//
// A runner takes one ready lane after another, and writes their results together. Any handler may
// block or compute for long, so a runner starts a spare before it leaves work behind. The spare
// takes over as soon as the runner blocks or another CPU is free.

// runners is the state of an attachment's runners. It is guarded by server.mu.
type runners struct {
	ready     []*lane // have messages and no runner, oldest first
	active    int
	spares    int  // goroutines that have been started, and do not run yet
	unwritten bool // the outbox has results for which the writer has not been woken
}

// schedule gives a lane a runner. It needs a.mu.
func (a *attachment) schedule(l *lane) {
	a.runners.ready = append(a.runners.ready, l)
	a.startSpares()
}

// startSpares makes sure that the waiting work does not depend on an active runner. Their number
// can double each time, so that handlers which compute soon use all CPUs. It needs a.mu.
func (a *attachment) startSpares() {
	r := &a.runners
	wanted := min(len(r.ready), max(1, r.active))
	for r.spares < wanted || r.spares == 0 && r.unwritten {
		r.spares++
		go a.runLanes()
	}
}

// runLanes is a runner. It ends when no lane is ready.
func (a *attachment) runLanes() {
	r := &a.runners
	a.mu.Lock()
	r.spares, r.active = r.spares-1, r.active+1
	if r.unwritten { // it was left behind by a runner that is in a handler
		r.unwritten = false
		notify(a.out.wake)
	}
	for len(r.ready) > 0 {
		l := r.ready[0]
		r.ready[0], r.ready = nil, r.ready[1:]
		a.mu.Unlock()
		l.epoch.drain(l)
		a.mu.Lock()
	}
	r.active--
	unwritten, last := r.unwritten, r.active == 0
	r.unwritten = false
	a.mu.Unlock()
	// Other runners may be about to add their results, which the writer gathers.
	if unwritten && !(last && a.out.writeNow()) {
		notify(a.out.wake)
	}
}

// replaceRunner finds another runner for a lane whose handler has ended its goroutine.
func (a *attachment) replaceRunner(l *lane) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.runners.active--
	a.schedule(l)
}
