/* Ownership of one partition: leases, expiry and handover, on top of Raft.
 *
 * One member is modelled in full. OTHER stands for all others, and is taken to admit messages from
 * the moment at which a grant to it commits. So G1 is checked in a stronger form: a member admits
 * only under the newest committed epoch. Every member can be the modelled one.
 *
 * While faults last, time may pass at any moment and no step has to happen. That is how a member
 * freezes, and how messages and log entries are delayed. When the faults have stopped, time passes
 * only if nothing else can happen.
 *
 * The two guards of step 1 are assumed, not derived. The model has no rounds of a deposed leader,
 * so removing either enables the same step: such a leader acknowledges a renewal. That shows the
 * harm. Only the tests that kill their two mutants show that each guard is needed to prevent it.
 *
 * A new leader may act on an old table. In the code it first applies an entry of its own term,
 * which is a second protection for step 5.
 *
 * The model leaves out late or repeated requests to open a session, closing a session, a release
 * without a successor, splits, snapshots, changes of the voters, mode available, the rounding of
 * clocks, and the copies of the lease that a worker (`worker.pml`) and the gateway's process check.
 */

/* The guards. `-DREMOVED=name` removes one. The columns give the property that then fails, the
 * function that has the guard in the code, and the mutant that removes it there. */
mtype:guard = {
  none,
  quorum_check,        /* G1     Leadership.act               renewal-without-a-round   step 1 */
  later_round,         /* G1     LeaseKeeper.received         renewal-joins-a-round     step 1 */
  from_sending,        /* G1     LeaseHolder._count_applied   lease-from-the-answer     step 2 */
  holder_margin,       /* G1     holder_term_ms               long-holder-term          step 2 */
  keeper_margin,       /* G1     keeper_term_ms               short-keeper-term         step 3 */
  stopped_is_refused,  /* G1     LeaseKeeper._refusal         stopped-is-renewed        step 3 */
  new_leader_waits,    /* G1     LeaseKeeper.became_leader    new-leader-does-not-wait  step 4 */
  read_index_applied,  /* G1     LeaseHolder._count_applied   no-applied-index          step 5 */
  no_slower_clock,     /* G1     assumed */
  no_faster_clock,     /* G1     assumed */
  gate_checks_lease,   /* G1     Gate.admits                  gate-without-lease */
  released_is_final,   /* G1     HeldPartition.move_to        admitted-after-release */
  grant_after_release, /* G1     Coordinator._follow          grant-before-release */
  release_of_epoch,    /* G1     Coordinator._answer_release  release-counted-twice */
  session_of_this_run, /* G1     OwnSession.follow            session-of-another-run */
  expected_epoch,      /* G2     Table._grant                 late-grant */
  epoch_rises,         /* G2     Table._give                  same-epoch */
  grant_to_open,       /* SERVED Table._grant                 grant-to-a-dead-session */
  end_frees,           /* SERVED Table._end_session           ended-session-owns */
}
#ifndef REMOVED
#define REMOVED none
#endif
#define KEPT(name) (REMOVED != name)

/* The properties. `-DONLY=NAME` ignores the others. */
mtype:property = { every, G1, G2, SERVED }
#ifndef ONLY
#define ONLY every
#endif
#define CHECKED(name) (ONLY == every || ONLY == name)
#define check(name, holds) assert((holds) || !CHECKED(name))

/* In one tick of real time a clock advances by 1 or 2: a rate of 1.5, with an error of a third
 * instead of 2 %. The TTL is two ticks, or 3 at that rate. */
#define SLOWEST (KEPT(no_slower_clock) -> 1 : 0)
#define FASTEST (KEPT(no_faster_clock) -> 2 : 4)
#define HOLDER_TERM (KEPT(holder_margin) -> 2 : 3)
#define KEEPER_TERM (KEPT(keeper_margin) -> 4 : 2)

/* The bounds: how many grants, and how many sessions of the member, while faults last. */
#ifndef GRANTS
#define GRANTS 3
#endif
#ifndef SESSIONS
#define SESSIONS 2
#endif
#define RECOVERY_TICKS 5

#define NOBODY 0
#define OTHER 1         /* the modelled member's sessions are numbered from 2 */
typedef Table { byte session = 2, owner, epoch; bool open = true, revoking }
Table log;              /* the table after all committed entries */
Table mine, leaders;    /* what the member and the leader have applied */
#define IS_CURRENT(t) (t.session == log.session && t.open == log.open && t.owner == log.owner && \
  t.epoch == log.epoch && t.revoking == log.revoking)

/* The entry that is proposed and not yet committed. An older leader's is `inherited`. */
typedef Entry { byte expire, grant, epoch; bool revoke, inherited }
Entry entry;
#define PROPOSED (entry.expire || entry.grant || entry.revoke)

/* The member: the session that this run of its process has opened, what is left of its lease, and
 * the epoch that it has released. */
byte opened = 2, lease, released;
bool renewal_due;
#define HAS_SESSION (mine.open && mine.session == opened)

/* Its latest renewal. `left` is what remains of the holder's term since it was sent. `ahead` means
 * that its read index is above what the member has applied. */
mtype:stage = { lost, sent, waiting, in_round, acknowledged }
typedef Renewal { mtype:stage stage = lost; byte session, left, released; bool ahead }
Renewal renewal;

/* The leader: how long it has not heard of the session, and the release that was reported. */
byte silence, reported;
bool stopped;

bool faults = true, me_alive = true, other_alive = true;
byte calm_ticks;

#define ADMITS (me_alive && HAS_SESSION && mine.owner == opened && !mine.revoking && \
  (lease > 0 || !KEPT(gate_checks_lease)) && (released != mine.epoch || !KEPT(released_is_final)))

hidden byte rate;

inline apply(t) {
  t.session = log.session; t.open = log.open; t.owner = log.owner;
  t.epoch = log.epoch; t.revoking = log.revoking
}
inline drop_entry() {
  entry.expire = 0; entry.grant = 0; entry.epoch = 0; entry.revoke = false; entry.inherited = false
}
inline drop_renewal() {
  renewal.stage = lost; renewal.session = 0; renewal.left = 0;
  renewal.released = 0; renewal.ahead = false
}
inline drop_unanswered() {
  if :: renewal.stage == waiting || renewal.stage == in_round -> drop_renewal() :: else fi
}
inline end_session() {                                /* Table._end_session */
  log.open = false;
  if :: log.owner == log.session && KEPT(end_frees) -> log.owner = NOBODY; log.revoking = false :: else fi
}

active proctype Member() {
end: do
  :: d_step { me_alive && !opened && (log.session <= SESSIONS || !faults) ->
       end_session();                                 /* Table._open_session */
       log.session++; log.open = true; opened = log.session }
  :: d_step { me_alive && !IS_CURRENT(mine) ->        /* OwnSession.follow */
       apply(mine); renewal.ahead = false;
       if :: mine.session == opened && !mine.open -> opened = 0; lease = 0; renewal.left = 0 :: else fi;
       if :: mine.epoch != released || mine.owner != opened -> released = 0 :: else fi }
  :: d_step { me_alive && HAS_SESSION && renewal.stage == lost && (faults || renewal_due) ->
       renewal_due = false; renewal.stage = sent;     /* OwnSession._renew */
       renewal.session = opened; renewal.left = HOLDER_TERM; renewal.released = released }
  :: d_step { me_alive && renewal.stage == acknowledged &&    /* LeaseHolder._count_applied */
              !(renewal.ahead && KEPT(read_index_applied)) ->
       if :: !KEPT(from_sending) && renewal.session == opened -> renewal.left = HOLDER_TERM :: else fi;
       if :: renewal.left > lease -> lease = renewal.left :: else fi;
       drop_renewal() }
  /* Owner._release: after a revoke, or unasked, as in an announced move or if the worker left. */
  :: d_step { me_alive && HAS_SESSION && mine.owner == opened && released != mine.epoch &&
              (mine.revoking || faults) -> released = mine.epoch }
  od
}

inline stop() { stopped = true; drop_unanswered() }   /* LeaseKeeper.stop */
inline propose_grant(target) { entry.grant = target; entry.epoch = leaders.epoch }
#define RELEASED (leaders.owner == leaders.session && \
  ((KEPT(release_of_epoch) -> reported == leaders.epoch : reported) || \
   leaders.revoking && !KEPT(grant_after_release)))
/* The others release or expire at any time. That is safe by the same argument. */
#define OTHER_LEAVES (leaders.owner == OTHER && (faults || leaders.revoking || !other_alive))
#define CAN_PROPOSE (!PROPOSED && (faults || IS_CURRENT(leaders)))
#define CAN_GRANT (CAN_PROPOSE && (leaders.epoch < GRANTS || !faults))
#define GRANTABLE (CAN_GRANT && (leaders.owner == NOBODY || RELEASED || OTHER_LEAVES))

active proctype Leader() {
end: do
  :: d_step { !IS_CURRENT(leaders) ->                 /* LeaseKeeper.sessions_changed */
       if
       :: leaders.session != log.session || !log.open ->
            drop_unanswered(); stopped = false; silence = 0; reported = 0
       :: else
       fi;
       apply(leaders) }
  :: d_step { renewal.stage == sent ->                /* Coordinator.renewal */
       if
       :: leaders.open && renewal.session == leaders.session && !(stopped && KEPT(stopped_is_refused)) ->
            reported = (renewal.released -> renewal.released : reported); renewal.released = 0;
            silence = 0; renewal.stage = waiting
       :: else -> drop_renewal()
       fi }
  /* LeaseKeeper.begin_round, at any later time: renewals of several members share a quorum check.
   * Raft takes the read index only after the entries of older leaders have committed. */
  :: d_step { renewal.stage == waiting && !entry.inherited ->
       renewal.stage = in_round; renewal.ahead = !IS_CURRENT(mine) }
  :: d_step { renewal.stage == in_round -> renewal.stage = acknowledged }   /* LeaseKeeper.confirmed */
  :: d_step { faults && leaders.open && !stopped -> stop() }      /* overdue, or hears no answers */
  :: d_step { CAN_PROPOSE && leaders.open && silence >= KEEPER_TERM ->      /* Coordinator._expire */
       stop(); entry.expire = leaders.session }
  :: d_step { CAN_GRANT && leaders.open && silence >= KEEPER_TERM &&        /* the same, with a grant */
              leaders.owner == leaders.session && other_alive ->
       stop(); entry.expire = leaders.session; propose_grant(OTHER) }
  :: d_step { GRANTABLE && other_alive -> propose_grant(OTHER) }            /* Coordinator._place */
  :: d_step { GRANTABLE && leaders.open && !stopped -> propose_grant(leaders.session) }
  :: d_step { faults && CAN_PROPOSE && leaders.owner && !leaders.revoking ->  /* Coordinator._move */
       entry.revoke = true; entry.epoch = leaders.epoch }
  od
}

/* A deposed leader that does not know it yet. Its entries never commit, and no quorum confirms a
 * round that it begins now. But it may still have an older round that a quorum did confirm. So a
 * renewal that reaches it is lost, unless a guard is removed. Both guards are assumed: this
 * leader's rounds are not modelled, so either removal gives the same counterexample. */
active proctype StaleLeader() {
end: do
  :: d_step { faults && renewal.stage == sent && !(KEPT(quorum_check) && KEPT(later_round)) ->
       renewal.stage = acknowledged; renewal.released = 0 }
  od
}

active proctype Raft() {
end: do
  :: d_step { PROPOSED ->                             /* the entry commits: Table.apply */
       if :: entry.expire == log.session -> end_session() :: else fi;
       if
       :: entry.grant && (entry.epoch == log.epoch || !KEPT(expected_epoch)) &&
          (entry.grant == OTHER || entry.grant == log.session && log.open || !KEPT(grant_to_open)) ->
            entry.epoch = entry.epoch + KEPT(epoch_rises);
            check(G2, entry.epoch > log.epoch);
            log.epoch = entry.epoch; log.owner = entry.grant; log.revoking = false
       :: entry.revoke && entry.epoch == log.epoch && log.owner -> log.revoking = true
       :: else
       fi;
       drop_entry();
       check(SERVED, log.epoch <= GRANTS + 3) }       /* grants do not go on for ever */
  od
}

active proctype Faults() {
end: do
  :: d_step { faults && renewal.stage != lost -> drop_renewal() }
  :: d_step { faults && PROPOSED -> drop_entry() }
  :: d_step { faults ->   /* An election. The new leader's table may be as old as the former's. */
       entry.inherited = PROPOSED; drop_unanswered(); stopped = false; reported = 0;
       silence = (KEPT(new_leader_waits) -> 0 : KEEPER_TERM) }
  :: d_step { faults && opened ->   /* The member's process is killed, and starts again. */
       lease = 0; released = 0; renewal.left = 0; opened = (KEPT(session_of_this_run) -> 0 : opened) }
  :: atomic { faults && CHECKED(SERVED) ->   /* The faults stop. One side may be dead for good. */
       faults = false;
       if :: me_alive = false; lease = 0; released = 0; apply(mine) :: other_alive = false :: skip fi }
  od
}

inline count_down(timer) { timer = (timer > rate -> timer - rate : 0) }

active proctype Time() {
end: do
  :: atomic { faults || timeout ->
       if
       :: faults
       :: !faults && calm_ticks < RECOVERY_TICKS -> calm_ticks++
       :: else -> check(SERVED, ADMITS || log.owner == OTHER && other_alive && !log.revoking)
       fi;
       /* A learner gets few heartbeats, so it may find the leader only a tick after the faults. */
       renewal_due = !faults;
       if :: rate = SLOWEST :: rate = FASTEST fi;
       count_down(lease); count_down(renewal.left);
       if :: rate = SLOWEST :: rate = FASTEST fi;
       silence = (leaders.open -> (silence + rate < KEEPER_TERM -> silence + rate : KEEPER_TERM) : 0) }
  od
}

active proctype Check() {
end: atomic { ADMITS && mine.epoch != log.epoch -> check(G1, false) }
}
