/* Three members, an innocent partition, and one whose load kills its worker.
 *
 * The fatal partition first kills a worker that has long served it. Workers restart at any time, and
 * one may die at any step for another reason. C1: the fatal partition kills the workers of at most
 * two members, and of one more after that unrelated death. C2: without it, the fatal partition
 * interrupts the innocent one at most three times. C3: a repeated death has only one suspect.
 *
 * Workers return before their suspects stop waiting, and no user moves a partition. The leader reads
 * a member's state, because one renewal carries both its releases and its suspects.
 */

/* The guards, as in `ownership.pml`. */
mtype:guard = {
  none,
  suspects_stay,   /* C1     Owner.detach                 death-without-suspects */
  leader_regrants, /* C1     Coordinator._answer_release  suspect-goes-to-another-member */
  last_resort,     /* C2     receivers                    member-with-suspects-receives */
  one_at_a_time,   /* C3     Owner._assign                suspects-load-together */
}
#ifndef REMOVED
#define REMOVED none
#endif
#define KEPT(name) (REMOVED != name)

#define FATAL 0
#define INNOCENT 1

mtype:stage = { granted, loading, served, lost, released }
mtype:stage stage[2] = served;
byte owner[2], deaths[2], interrupted;
bool alive[3] = true, killed[3], unrelated;
hidden byte repeated;

#define LOADS(m, p) (owner[p] == m && stage[p] == loading)
#define HAS_SUSPECTS(m) (owner[0] == m && deaths[0] || owner[1] == m && deaths[1])
#define RECEIVES(m) (alive[m] && (!HAS_SUSPECTS(m) || !KEPT(last_resort)))
#define MAY_GET(m) (RECEIVES(m) || alive[m] && !RECEIVES(0) && !RECEIVES(1) && !RECEIVES(2))

inline blame(m, p) {                                  /* Suspects._blame */
  if
  :: LOADS(m, p) && (deaths[p] || !repeated) && KEPT(suspects_stay) ->
       deaths[p] = (deaths[p] -> 2 : 1); stage[p] = lost
  :: else ->
       if
       :: owner[p] == m -> deaths[p] = 0; stage[p] = released
       :: else
       fi
  fi
}

inline die(m) {
  repeated = LOADS(m, 0) && deaths[0] || LOADS(m, 1) && deaths[1];
  blame(m, 0); blame(m, 1); alive[m] = false
}

active [3] proctype Worker() {
end: do
  :: d_step { owner[FATAL] == _pid && alive[_pid] &&
              (stage[FATAL] == loading || stage[FATAL] == served) ->
       if
       :: owner[INNOCENT] == _pid && stage[INNOCENT] != released && interrupted < 4 -> interrupted++
       :: else
       fi;
       killed[_pid] = true; die(_pid) }
  :: d_step { alive[_pid] && !unrelated -> unrelated = true; die(_pid) }
  :: d_step { !alive[_pid] -> alive[_pid] = true }
  :: d_step { LOADS(_pid, INNOCENT) -> stage[INNOCENT] = served }
  od
}

#define ME (_pid - 3)
#define WAITS_FOR_TURN (deaths[ME] && deaths[1 - ME] && LOADS(owner[ME], 1 - ME))

active [2] proctype Partition() {
end: do
  :: d_step { stage[ME] == lost && alive[owner[ME]] -> stage[ME] = released }    /* Owner.attach */
  :: d_step { stage[ME] == granted && alive[owner[ME]] &&
              (!WAITS_FOR_TURN || !KEPT(one_at_a_time)) -> stage[ME] = loading }
  :: d_step { stage[ME] == served -> deaths[ME] = 0 }                            /* Suspects.tick */
  :: atomic { stage[ME] == released ->                                           /* the leader */
       if
       :: deaths[ME] && KEPT(leader_regrants) -> stage[ME] = granted
       :: else ->
            if
            :: MAY_GET(0) -> owner[ME] = 0; deaths[ME] = 0; stage[ME] = granted
            :: MAY_GET(1) -> owner[ME] = 1; deaths[ME] = 0; stage[ME] = granted
            :: MAY_GET(2) -> owner[ME] = 2; deaths[ME] = 0; stage[ME] = granted
            :: else
            fi
       fi }
  od
}

#define C1 (killed[0] + killed[1] + killed[2] <= 2 + unrelated)
#define C2 (unrelated || interrupted <= 3)
#define C3 (owner[0] != owner[1] || deaths[0] + deaths[1] < 4)
#ifndef ONLY
#define ONLY (C1 && C2 && C3)
#endif

active proctype Check() {
end: atomic { !ONLY -> assert(false) }
}
