/* The turns of one entity, on two owners in succession, with one database.
 *
 * Leases play no part: the former owner runs on for ever, as a frozen process would. Only the
 * database's fence stops it. There are two calls, each with an id. Call 0 also sends a tell to the
 * entity itself. The entity's state counts how often each of these three turns has taken effect.
 *
 * A commit is checked only against the fence. The code also compares the revision of the state that
 * it has loaded.
 *
 * The model leaves out the eviction of entities from memory, reading saved answers, cancellation,
 * reminders, a poll for tells that overlaps a commit, tells to another partition, commits for
 * several partitions, shared methods, logs and streamed replies.
 */

/* The guards. `-DREMOVED=name` removes one. The columns give the property that then fails, the
 * function that has the guard in the code, and the mutant that removes it there. The first three
 * are those of the SQLite store. Their mutants for postgres.sql end in `-in-postgres`. */
mtype:guard = {
  none,
  fence,              /* FENCED  _commit               late-commit-applied */
  fence_only_rises,   /* FENCED  _take                 older-epoch-takes-fence */
  token_advances,     /* ONCE    _commit               token-not-advanced */
  receipt_checked,    /* ONCE    Repeats.first_answer  receipt-ignored */
  receipt_saved,      /* ONCE    merged                receipt-not-saved */
  receipts_loaded,    /* ONCE    HeldPartitions._take        receipts-not-read */
  answer_waits,       /* ONCE    Turns.locked          answered-before-commit */
  repeat_waits,       /* ONCE    Repeats.answer_again  repeat-before-commit */
  repeat_fails_too,   /* ONCE    until_saved           lost-turn-answers-repeat */
  later_turns_fail,   /* REFUSED by_partition          saved-after-a-lost-turn */
  commit_doubt,       /* REFUSED Committer._write      doubt-called-not-saved */
  no_split_in_doubt,  /* REFUSED Committer._write      refusal-ends-doubt */
  caller_doubt,       /* REFUSED Attempts.pause_after  route-forgets-doubt */
  tell_claimed_once,  /* TOLD    Agenda.changing       stale-row-claimed */
}
#ifndef REMOVED
#define REMOVED none
#endif
#define KEPT(name) (REMOVED != name)

/* The properties. `-DONLY=NAME` ignores the others. */
mtype:property = { every, FENCED, ONCE, REFUSED, TOLD }
#ifndef ONLY
#define ONLY every
#endif
#define CHECKED(name) (ONLY == every || ONLY == name)
#define check(name, holds) assert((holds) || !CHECKED(name))

/* The bound: how many timeouts, refusals by the database and crashes there are, together. */
#ifndef FAULTS
#define FAULTS 2
#endif
byte faults;
#define MAY_FAIL (faults < FAULTS)

/* A set of turns has one bit for each. A state has two bits for each, which count its effects. */
#define TELL 2
#define HAS(set, turn) ((set >> turn) & 1)
#define EFFECTS(state, turn) ((state >> 2 * turn) & 3)

typedef Database { byte epoch, token, state, receipts; bool tell }
Database db;
byte takes;             /* makes each take's token unique, as its random start does */
byte newest_epoch;      /* of all takes that have reached the database */

/* One commit: the state after its last turn, and its turns. Their receipts and the row of the tell
 * are saved with it. */
typedef Write { byte epoch, token, state, turns }
Write late;             /* a commit whose sender gave up on it. It may still reach the database. */

mtype:holding = { idle, taking, held }
mtype:commit = { no_commit, under_way, saved, not_saved }
typedef Owner {
  mtype:holding holding = idle;
  byte token, state, receipts;
  bool loaded;
  byte queued;          /* the turns that have ended and wait for the next commit */
  mtype:commit commit = no_commit;
  Write sent;
  bool doubt            /* an attempt of this commit got no answer */
}
Owner owner[2];
#define me owner[o]

/* A caller has one attempt at a time. It may give up on an attempt, which then goes on without it. */
mtype:call = { calling, running, repeating, acknowledged, refused, unknown }
typedef Caller { mtype:call call = calling; bool at, doubt, in_write }
Caller caller[2];

hidden byte c;

inline clear(it) { it.epoch = 0; it.token = 0; it.state = 0; it.turns = 0 }

inline store(it) {                       /* Store.commit, in one transaction */
  if
  :: it.token == db.token || !KEPT(fence) ->
       check(FENCED, it.epoch == newest_epoch);        /* a former owner never writes */
       db.token = it.token + KEPT(token_advances); db.state = it.state;
       db.receipts = db.receipts | (KEPT(receipt_saved) -> it.turns & 3 : 0);
       db.tell = (db.tell || HAS(it.turns, 0)) && !HAS(it.turns, TELL)
  :: else
  fi
}

inline fail(who, may_have_run) {        /* Attempts.pause_after */
  caller[who].doubt = caller[who].doubt || may_have_run && KEPT(caller_doubt);
  caller[who].call = calling; caller[who].at = 0; caller[who].in_write = false
}
inline acknowledge(who) {
  caller[who].call = acknowledged; caller[who].at = 0; caller[who].in_write = false; caller[who].doubt = false
}
#define WAITS_AT(who, o) ((caller[who].call == running || caller[who].call == repeating) && caller[who].at == o)

inline abandon_write() {
  late.epoch = me.sent.epoch; late.token = me.sent.token;
  late.state = me.sent.state; late.turns = me.sent.turns
}
inline end_commit() { me.commit = no_commit; me.doubt = false; clear(me.sent) }
inline drop() {                         /* HeldPartitions.release */
  me.holding = idle; me.token = 0; me.state = 0; me.loaded = false; me.receipts = 0; me.queued = 0
}
inline lose_commit() {                  /* Committer._lost. A repeat is only given back. */
  for (c : 0 .. 1) {
    if
    :: WAITS_AT(c, o) && caller[c].call == repeating && !KEPT(repeat_fails_too) -> acknowledge(c)
    :: WAITS_AT(c, o) -> fail(c, caller[c].call == running && caller[c].in_write && me.doubt && KEPT(commit_doubt))
    :: else
    fi
  }
  if :: KEPT(later_turns_fail) || !me.queued -> drop() :: else fi;
  end_commit()
}
/* Committer._isolate sends a part of a refused commit under the same token, and the rest later. */
#define MAY_SPLIT(which) (MAY_FAIL && me.commit == under_way && !(me.doubt && KEPT(no_split_in_doubt)) && \
  HAS(me.sent.turns, which) && me.sent.turns != 1 << which)
inline split_off(which) {
  for (c : 0 .. 1) {
    if :: WAITS_AT(c, o) && (c == which || caller[c].call == repeating) -> caller[c].in_write = false :: else fi
  }
  faults++; me.doubt = false; me.queued = me.queued | 1 << which;
  me.sent.turns = me.sent.turns - (1 << which); me.sent.state = me.sent.state - (1 << 2 * which)
}
inline turn(which) {                    /* Turns.locked. It does not wait for earlier commits. */
  if :: !me.loaded -> me.state = db.state; me.loaded = true :: else fi;
  me.state = me.state + (1 << 2 * which);
  me.queued = me.queued | 1 << which
}
inline serve(who) {                     /* Turns.call */
  caller[who].at = o;
  if
  :: HAS(me.receipts, who) && KEPT(receipt_checked) ->        /* Repeats.answer_again */
       if
       :: (me.queued || me.sent.turns) && KEPT(repeat_waits) ->
            caller[who].call = repeating; caller[who].in_write = !me.queued
       :: else -> acknowledge(who)
       fi
  :: else ->
       turn(who); me.receipts = me.receipts | 1 << who;
       if :: KEPT(answer_waits) -> caller[who].call = running :: else -> acknowledge(who) fi
  fi
}

#define EPOCH (o + 1)
#define MAY_TAKE (db.epoch <= EPOCH || !KEPT(fence_only_rises))
inline set_fence() {                    /* Store.take */
  takes++; db.epoch = EPOCH; db.token = 8 * takes;
  newest_epoch = (EPOCH > newest_epoch -> EPOCH : newest_epoch)
}

proctype Worker(bit o) {
end: do
  /* HeldPartitions._take sets the fence, and only then reads. It is repeated after a lost commit. */
  :: d_step { me.holding == idle && MAY_TAKE -> set_fence(); me.holding = taking; me.token = db.token }
  :: d_step { me.holding == taking ->
       me.holding = held; me.receipts = (KEPT(receipts_loaded) -> db.receipts : 0) }

  :: d_step { me.holding == held && caller[0].call == calling -> serve(0) }
  :: d_step { me.holding == held && caller[1].call == calling -> serve(1) }
  :: d_step { me.holding == held && db.tell &&                /* DueTurns.run_row */
              !HAS(me.queued, TELL) && !(HAS(me.sent.turns, TELL) && KEPT(tell_claimed_once)) ->
       turn(TELL) }

  :: d_step { me.queued && me.commit == no_commit ->          /* Committer.run */
       me.sent.epoch = EPOCH; me.sent.token = me.token; me.sent.state = me.state;
       for (c : 0 .. 1) { caller[c].in_write = caller[c].in_write || WAITS_AT(c, o) }
       me.sent.turns = me.queued; me.queued = 0; me.commit = under_way }
  :: d_step { me.commit == under_way ->                       /* the database executes it */
       store(me.sent);
       me.commit = (db.token == me.sent.token + KEPT(token_advances) -> saved : not_saved) }
  :: d_step { me.commit == saved ->                           /* confirm */
       for (c : 0 .. 1) { if :: WAITS_AT(c, o) && caller[c].in_write -> acknowledge(c) :: else fi }
       me.token = me.token + KEPT(token_advances); end_commit() }
  :: d_step { me.commit == not_saved -> lose_commit() }

  /* The commit or its answer is lost. Committer._write sends the same commit again. */
  :: d_step { MAY_FAIL && me.commit != no_commit ->
       faults++; me.doubt = true;
       if :: me.commit == under_way -> abandon_write() :: else fi;
       me.commit = under_way }
  /* The database refuses the data of this attempt. */
  :: d_step { MAY_FAIL && me.commit == under_way -> faults++; lose_commit() }
  :: d_step { MAY_SPLIT(0) -> split_off(0) }
  :: d_step { MAY_SPLIT(1) -> split_off(1) }
  :: d_step { MAY_SPLIT(TELL) -> split_off(TELL) }
  /* A take on which the worker gave up reaches the database late. */
  :: d_step { MAY_FAIL && MAY_TAKE -> faults++; set_fence() }
  /* The worker crashes. Its next run may have the same epoch. */
  :: d_step { MAY_FAIL && me.holding != idle ->
       faults++;
       if :: me.commit == under_way -> abandon_write() :: else fi;
       for (c : 0 .. 1) { if :: WAITS_AT(c, o) -> fail(c, true) :: else fi }
       drop(); end_commit() }
  od
}

proctype Call(bit who) {
end: do
  :: d_step { MAY_FAIL && (caller[who].call == running || caller[who].call == repeating) ->
       faults++; fail(who, true) }                            /* its connection breaks */
  :: d_step { caller[who].call == calling ->                  /* its deadline: Attempts.outcome */
       caller[who].call = (caller[who].doubt -> unknown : refused); caller[who].doubt = false }
  od
}

#define IS_ONCE(who) (EFFECTS(db.state, who) <= 1 && (caller[who].call == acknowledged -> EFFECTS(db.state, who) == 1 : true))
#define IS_UNSAVED(who) (caller[who].call == refused -> EFFECTS(db.state, who) == 0 : true)

init {
  atomic { run Worker(0); run Worker(1); run Call(0); run Call(1) }
end: do
  :: d_step { late.turns -> store(late); clear(late) }
  :: d_step {
       /* An acknowledged turn is saved exactly once, and no turn twice. */
       check(ONCE, IS_ONCE(0) && IS_ONCE(1));
       /* A refused turn is not saved, now or later. */
       check(REFUSED, IS_UNSAVED(0) && IS_UNSAVED(1));
       /* The tell of a saved turn either waits in its row, or has taken effect once. */
       check(TOLD, db.tell + EFFECTS(db.state, TELL) == EFFECTS(db.state, 0)) }
  od
}
