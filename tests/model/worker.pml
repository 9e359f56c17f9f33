/* One epoch at one worker: its copy of the lease, and the ways in which its sidecar gives it up.
 *
 * No step of the worker has to happen, while time may pass at any moment. So the worker can freeze
 * before any step of a move, a cut-off, a replacement or a restart of its sidecar, and for any time.
 * G1 is checked in a stronger form: once the next epoch is granted, the worker's check would fail.
 * Work that has passed that check is excepted by G1, and is not modelled.
 *
 * `ownership.pml` shows that the leader grants only after a release or the end of the session, and
 * that a session expires only after its lease. This model takes both as given. The worker and all
 * processes of its sidecar share one clock.
 */

/* The guards, as in `ownership.pml`. */
mtype:guard = {
  none,
  release_waits,       /* G1     Owner._release               release-without-confirmation */
  cut_off_waits,       /* G1     Owner._end_handovers         cut-off-without-the-lease */
  replacement_waits,   /* G1     Owner.attach                 replaced-as-if-stopped */
  drop_waits,          /* G1     Owner._lose_epoch            silent-worker-keeps-only-its-grace */
  sent_lease_counts,   /* G1     Worker._take_lease           sent-lease-is-not-counted */
  own_end_is_no_proof, /* G1     AttachedWorker._liveness     dismissed-as-if-stopped */
  exit_is_no_proof,    /* G1     Owner.detach                 exit-stops-the-worker */
  restart_waits,       /* G1     OwnSession.next_frame        restart-ends-the-lease */
  stops_before_close,  /* G1     assumed */
  frames_in_order,     /* G1     assumed */
}
#ifndef REMOVED
#define REMOVED none
#endif
#define KEPT(name) (REMOVED != name)

#define TERM 3

/* The table: whether the session that got the epoch is open, and whether the next epoch exists. */
bool open = true, succeeded;

/* The sidecar. `lease` is what remains of the session's newest lease, also after a crash.
 * `sent` is what remains of the longest lease that the worker was sent, `awaited` of the wait for the
 * worker, and `starting` of that after a restart. */
mtype:stage = { started, revoking, lost, over, crashed, restarted }
mtype:stage stage = started;
byte lease = TERM, sent = TERM, awaited, starting;
bool attached = true, reported;

/* What the worker has not read yet, in this order: a lease, the end of its epoch or its stream, and
 * a later lease. */
byte lease_before, lease_behind;
bool revoke_sent, end_sent;

/* The worker: whether it would begin a handler of the epoch, and what remains of its copy. */
bool holds = true, release_sent, disconnected;
byte copy = TERM;

#define RUNS (stage != crashed && stage != restarted)
#define WITH_WORKER (stage == started || stage == revoking)

inline await_lease(is_kept) { awaited = (is_kept -> lease : 0) }      /* Owner._await_lease */
inline send_lease(length) {                                           /* Worker._take_lease */
  if
  :: attached && !end_sent && length > sent -> lease_before = length
  :: attached && end_sent && length > sent -> lease_behind = length
  :: else
  fi;
  sent = (attached && length > sent && KEPT(sent_lease_counts) -> length : sent)
}
inline lose(is_kept) {                                                /* Owner._lose */
  if
  :: WITH_WORKER -> await_lease(is_kept); awaited = (sent < awaited -> sent : awaited);
       stage = (stage == revoking -> over : lost)
  :: else
  fi;
  attached = false; end_sent = true
}

active proctype Sidecar() {
end: do
  :: d_step { RUNS && open -> lease = TERM }          /* a renewal */
  :: d_step { RUNS -> send_lease(lease) }
  :: d_step { RUNS && lease -> send_lease(lease - 1) } /* a silent worker gets less, or nothing */
  :: d_step { stage == started -> stage = revoking; revoke_sent = true }      /* a move begins */
  :: d_step { stage == revoking ->                    /* Owner._end_handovers */
       await_lease(KEPT(cut_off_waits)); stage = over; end_sent = true }
  :: d_step { RUNS && attached -> lose(KEPT(replacement_waits)) }             /* Owner.attach */
  :: d_step { RUNS && attached -> lose(KEPT(drop_waits)) }                    /* the worker is silent */
  :: d_step { RUNS && attached -> lose(KEPT(exit_is_no_proof)) }              /* the process exits */
  :: d_step { stage == lost -> stage = over }         /* immediately, or later for a suspect */
  :: d_step { RUNS && attached && release_sent ->     /* Owner._released_by */
       awaited = 0; stage = over }
  :: d_step { RUNS && (disconnected || !attached && !KEPT(own_end_is_no_proof)) ->
       lose(false); awaited = 0 }                     /* Owner.worker_stopped */
  :: d_step { stage == over && (!awaited || !KEPT(release_waits)) -> reported = true }
  :: d_step { stage != crashed ->                     /* the process is killed */
       stage = crashed; attached = false; end_sent = true; awaited = 0; starting = 0 }
  :: d_step { stage == crashed -> stage = restarted; starting = TERM }
  :: d_step { stage == restarted && (!starting || !KEPT(restart_waits)) -> open = false }
  od
}

active proctype Leader() {
end: do
  :: d_step { !lease -> open = false }
  :: d_step { reported || !open -> succeeded = true }
  od
}

active proctype Worker() {
end: do
  :: d_step { lease_before -> copy = lease_before; lease_before = 0 }
  :: d_step { lease_behind && !lease_before && (!holds || !KEPT(frames_in_order)) ->
       copy = lease_behind; lease_behind = 0 }
  :: d_step { revoke_sent || end_sent && !lease_before -> holds = false }
  :: d_step { !holds -> release_sent = true }
  :: d_step { true ->                                 /* it closes its connection, or exits */
       disconnected = true; holds = holds && !KEPT(stops_before_close) }
  od
}

inline count_down(timer) { timer = (timer -> timer - 1 : 0) }

active proctype Time() {
end: do
  :: d_step { count_down(lease); count_down(sent); count_down(awaited); count_down(starting);
              count_down(lease_before); count_down(lease_behind); count_down(copy) }
  od
}

active proctype Check() {
end: atomic { succeeded && holds && copy -> assert(false) }
}
