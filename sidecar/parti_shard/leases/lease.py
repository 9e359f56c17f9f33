"""Leases of sessions: the member's side (`LeaseHolder`) and the leader's (`LeaseKeeper`).

A member may admit messages only while its session's lease is live. This is why two members never
hold live leases that name the same partition (G1). Let T be the TTL, and let every clock run
within 2 % of real time.

1. A renewal is answered only after a read round that began once it had arrived. The round proves
   that the answering leader still was the leader after the renewal was sent.
2. The holder counts its lease from its own send time, for T x (1 - 2 %) of its clock: at most T of
   real time after sending.
3. A leader expires a session only T x (1 + 2 %) of its clock after the last receipt, at least T of
   real time, and answers nothing in between. Sending comes before receipt, so the lease of every
   renewal that this leader answered is over by then.
4. A renewal answered by an older leader was sent before the newer one was elected (1). The newer
   leader counts every session as renewed when it takes over, so it waits long enough as well.
5. An expiry or grant of an older leader may still commit under a newer one. Whatever the newer
   leader answers carries a read index at or above it, and the lease counts only once the holder
   has applied that index; by then its own table says that the session is over.

Rounding is always on the safe side. Clocks are read in whole ms, rounded down. The holder's term is
rounded down and must be *below* its end, so its true length is never exceeded. The keeper's is
rounded up and begins one ms late, because the true receipt may lie up to 1 ms after its reading.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from struct import Struct

from parti_shard.ids import NO_SESSION, LogIndex, MemberId, SessionId
from parti_shard.limits import CLOCK_RATE_ERROR, LeaseTimes
from parti_shard.protocol.member_frames import RenewAck, RenewRefusal

# The most unanswered lease renewals that a member tracks; older ones are dropped.
RENEWALS_IN_FLIGHT_MAX = 16
ROUNDS_IN_FLIGHT_MAX = 4
# With more sessions than this, renewals share read rounds: a round waits for this fraction of the
# sessions or of the renewal interval. Beginning a round later only delays its answers (1).
ROUNDS_PER_INTERVAL = 32
# The most lease renewals that wait for a quorum check, at most one per session.
WAITING_MAX = 4_096
DEAF_TTLS = 5  # a session that receives no acknowledgement for this many TTLs is stopped
# A longer gap than this fraction of the TTL between two steps of the leader is a pause. The
# settings allow no longer tick.
STEPS_PER_TTL_MIN = 4
_RATE_PERCENT = round(CLOCK_RATE_ERROR * 100)
_CONTEXT = Struct("<cQ")


def holder_term_ms(ttl_ms: int) -> int:
    """Return how long a lease lasts from sending, on the holder's clock. Rounded down."""
    return ttl_ms * (100 - _RATE_PERCENT) // 100


def keeper_term_ms(ttl_ms: int) -> int:
    """Return how long the leader waits after a receipt before expiry. Rounded up, plus 1 ms."""
    return -(-ttl_ms * (100 + _RATE_PERCENT) // 100) + 1


class LeaseHolder:
    """The member's side of a lease. Call `open(NO_SESSION)` before requesting another session."""

    __slots__ = (
        "_answered",
        "_applied_index",
        "_next_seq",
        "_renewal_at_ms",
        "_sent_at_ms",
        "_times",
        "acknowledged_seq",
        "live_until_ms",
        "session",
    )

    def __init__(self, times: LeaseTimes) -> None:
        self._times = times
        self.session = NO_SESSION
        self.live_until_ms = 0
        self.acknowledged_seq = 0  # the newest renewal that has extended the lease
        self._applied_index = LogIndex(0)
        self._next_seq = 1
        self._renewal_at_ms = 0
        self._sent_at_ms: dict[int, int] = {}
        # The read index of each acknowledged renewal, by sequence number, until it is applied.
        self._answered: dict[int, LogIndex] = {}

    def use(self, times: LeaseTimes) -> None:
        """Set the cluster's lease times. They may change only while no session is open."""
        assert self.session == NO_SESSION or times == self._times, "the TTL never changes"
        self._times = times

    def open(self, session: SessionId) -> None:
        """Switch to a new session, initially without a lease. NO_SESSION drops the current one."""
        self.session = session
        self.live_until_ms = 0
        self.acknowledged_seq = 0
        self._renewal_at_ms = 0
        self._sent_at_ms.clear()
        self._answered.clear()

    def renewal_due(self, now_ms: int) -> bool:
        return self.session != NO_SESSION and now_ms >= self.renewal_at_ms()

    def renewal_at_ms(self) -> int:
        """Return the time from which the open session's next renewal is due."""
        return self._renewal_at_ms

    def sent(self, now_ms: int) -> int:
        """Record a renewal that is sent at `now_ms` or later; return its sequence number."""
        assert self.session != NO_SESSION, "a renewal without a session"
        seq = self._next_seq
        self._next_seq += 1
        self._renewal_at_ms = now_ms + self._times.renew_every_ms
        self._sent_at_ms[seq] = now_ms
        if len(self._sent_at_ms) > RENEWALS_IN_FLIGHT_MAX:
            oldest = next(iter(self._sent_at_ms))
            self._forget_through(oldest)
        return seq

    def acknowledged(self, seq: int, session: SessionId, read_index: LogIndex) -> bool:
        """Record an acknowledgement; return False if it matches no pending renewal."""
        if session != self.session or seq not in self._sent_at_ms:
            return False
        self._answered[seq] = read_index
        self._count_applied()
        return True

    def applied(self, index: LogIndex) -> None:
        """Note that the member's table has applied the log up to `index`."""
        self._applied_index = max(self._applied_index, index)
        if self._answered:
            self._count_applied()

    def is_live(self, now_ms: int) -> bool:
        return now_ms < self.live_until_ms

    @property
    def awaits_log(self) -> bool:
        """Whether an acknowledged renewal does not count yet, because the log is not applied."""
        return bool(self._answered)

    def check_invariants(self) -> None:
        assert self._answered.keys() <= self._sent_at_ms.keys(), self._answered
        assert len(self._sent_at_ms) <= RENEWALS_IN_FLIGHT_MAX, self._sent_at_ms
        if self.session == NO_SESSION:
            assert not self.live_until_ms, self.live_until_ms
            assert not self._sent_at_ms, self._sent_at_ms

    def _count_applied(self) -> None:
        ready = [seq for seq, index in self._answered.items() if index <= self._applied_index]
        if not ready:
            return
        newest = max(ready)
        until_ms = self._sent_at_ms[newest] + holder_term_ms(self._times.ttl_ms)
        self.live_until_ms = max(self.live_until_ms, until_ms)
        self.acknowledged_seq = newest
        self._forget_through(newest)

    def _forget_through(self, seq: int) -> None:
        for older in [s for s in self._sent_at_ms if s <= seq]:
            del self._sent_at_ms[older]
            self._answered.pop(older, None)


@dataclass(slots=True)
class _Kept:
    """The leader's state for one session."""

    member: MemberId
    received_at_ms: int
    stopped: bool = False
    acknowledged_seq: int = 0
    unheard_since_ms: int | None = None  # time of the first ack that the holder has not confirmed


@dataclass(slots=True)
class _Round:
    """Lease renewals, by session, that one quorum check (a Raft read) confirms together."""

    began_at_ms: int
    renewals: dict[SessionId, int]


@dataclass(slots=True)
class KeeperStats:
    """Counters of the leader's lease handling since the process started."""

    rounds: int = 0
    rounds_lost: int = 0
    acknowledged: int = 0
    refused: int = 0
    stopped: int = 0
    deaf: int = 0


class LeaseKeeper:
    """The leader's side of all leases. Empty while this member is not the leader."""

    def __init__(self, times: LeaseTimes) -> None:
        self._ttl_ms = times.ttl_ms
        self._term_ms = keeper_term_ms(times.ttl_ms)
        self._round_every_ms = times.renew_every_ms // ROUNDS_PER_INTERVAL
        self._leading = False
        self._kept: dict[SessionId, _Kept] = {}
        self._waiting: dict[SessionId, int] = {}  # session -> seq of its newest renewal
        self._rounds: dict[bytes, _Round] = {}
        # Members whose session was stopped because they received no acknowledgements, and that have
        # confirmed none since.
        self._deaf: set[MemberId] = set()
        self._rounds_begun = 0  # never reset, so that round contexts are unique
        self._next_round_ms = 0
        self._next_scan_ms = 0  # no session expires or becomes deaf before this time
        self._ran_at_ms = 0
        self.stats = KeeperStats()

    def use(self, times: LeaseTimes) -> None:
        """Set the cluster's lease times. They may change only while not leading."""
        assert not self._leading or times.ttl_ms == self._ttl_ms, "the TTL never changes"
        self._ttl_ms = times.ttl_ms
        self._term_ms = keeper_term_ms(times.ttl_ms)
        self._round_every_ms = times.renew_every_ms // ROUNDS_PER_INTERVAL

    def became_leader(self, now_ms: int, open_sessions: Mapping[SessionId, MemberId]) -> None:
        """Treat all sessions as renewed now. Call it once an entry of this term is applied."""
        self.lost_leadership()
        self._leading = True
        self._ran_at_ms = now_ms
        for session, member in open_sessions.items():
            self._kept[session] = _Kept(member, received_at_ms=now_ms)

    def lost_leadership(self) -> None:
        """Clear all lease state when leadership is lost: it is valid only within one term."""
        self._leading = False
        self._kept.clear()
        self._waiting.clear()
        self._rounds.clear()
        self._deaf.clear()
        self._next_round_ms = self._next_scan_ms = 0

    def sessions_changed(self, now_ms: int, open_sessions: Mapping[SessionId, MemberId]) -> None:
        """Follow the table: new sessions count as renewed now, ended ones are forgotten."""
        if not self._leading:
            return
        for session in self._kept.keys() - open_sessions.keys():
            del self._kept[session]
            self._silence(session)
        for session in open_sessions.keys() - self._kept.keys():
            self._kept[session] = _Kept(open_sessions[session], received_at_ms=now_ms)

    def received(
        self, session: SessionId, member: MemberId, seq: int, acknowledged_seq: int, now_ms: int
    ) -> RenewRefusal | None:
        """Record a renewal. Return a refusal, or None if it is queued for the next read round."""
        refusal = self._refusal(session, member)
        if refusal is not None:
            self.stats.refused += 1
            return refusal
        kept = self._kept[session]
        kept.received_at_ms = now_ms
        if acknowledged_seq > kept.acknowledged_seq:
            kept.acknowledged_seq = acknowledged_seq
            kept.unheard_since_ms = None
            self._deaf.discard(member)
        self._waiting[session] = max(seq, self._waiting.get(session, 0))
        return None

    def begin_round(self, now_ms: int) -> bytes | None:
        """Start a read round for the queued renewals and return its context.

        Return None if no renewal is queued, too many rounds are in flight, or few are queued so
        soon after the last round. The caller asks again at its next renewal or tick.
        """
        self._give_up_old_rounds(now_ms)
        if not self._waiting or len(self._rounds) >= ROUNDS_IN_FLIGHT_MAX:
            return None
        few = len(self._waiting) * ROUNDS_PER_INTERVAL < len(self._kept)
        if few and now_ms < self._next_round_ms:
            return None
        self._next_round_ms = now_ms + self._round_every_ms
        self._rounds_begun += 1
        context = _CONTEXT.pack(b"L", self._rounds_begun)
        self._rounds[context] = _Round(now_ms, self._waiting)
        self._waiting = {}
        self.stats.rounds += 1
        return context

    def confirmed(
        self, context: bytes, read_index: LogIndex, now_ms: int
    ) -> list[tuple[MemberId, RenewAck]]:
        """Return the acknowledgements to send for a round that a quorum has confirmed."""
        finished = self._rounds.pop(context, None)
        if finished is None:
            return []
        answers = []
        for session, seq in finished.renewals.items():
            kept = self._kept[session]
            if kept.unheard_since_ms is None:
                kept.unheard_since_ms = now_ms
            answers.append((kept.member, RenewAck(seq, session, read_index)))
        self.stats.acknowledged += len(answers)
        return answers

    def round_lost(self, context: bytes) -> None:
        """Discard a round that will not be confirmed. The holders retry on their own."""
        if self._rounds.pop(context, None) is not None:
            self.stats.rounds_lost += 1

    def stop(self, session: SessionId) -> None:
        """Stop acknowledging the session's renewals, so that it expires once its lease has
        ended.
        """
        kept = self._kept.get(session)
        if kept is None or kept.stopped:
            return
        kept.stopped = True
        self._silence(session)
        self.stats.stopped += 1

    def discount_pause(self, now_ms: int) -> int:
        """Postpone expiries by the time for which this leader was paused, and return that time.

        Call it at every step. A paused leader receives no renewals, so the pause says nothing about
        the members. A later expiry is always safe (3). The first part of each pause still counts,
        so a leader that pauses repeatedly expires a dead member in the end.
        """
        paused_ms = now_ms - self._ran_at_ms - self._ttl_ms // STEPS_PER_TTL_MIN
        self._ran_at_ms = now_ms
        if paused_ms <= 0:
            return 0
        for kept in self._kept.values():
            if not kept.stopped:
                kept.received_at_ms = min(now_ms, kept.received_at_ms + paused_ms)
            if kept.unheard_since_ms is not None:
                kept.unheard_since_ms = min(now_ms, kept.unheard_since_ms + paused_ms)
        return paused_ms

    def expirable(self, now_ms: int) -> list[SessionId]:
        """Stop and return the sessions whose lease has ended on every clock.

        Also stop sessions whose renewals arrive but whose holder receives no acknowledgement. Such
        a holder has no lease, and would otherwise keep its partitions forever.
        """
        if now_ms < self._next_scan_ms:
            return []
        # Renewals, answers and new sessions only set deadlines that are at least a term away.
        self._next_scan_ms = min([now_ms + self._term_ms, *self._deadlines_ms()])
        over = []
        for session, kept in self._kept.items():
            since_ms = kept.unheard_since_ms
            if since_ms is not None and now_ms - since_ms >= DEAF_TTLS * self._ttl_ms:
                self.stats.deaf += not kept.stopped
                self.stop(session)
                self._deaf.add(kept.member)
            if now_ms - kept.received_at_ms >= self._term_ms:
                self.stop(session)
                over.append(session)
        return over

    def is_stopped(self, session: SessionId) -> bool:
        kept = self._kept.get(session)
        return kept is not None and kept.stopped

    def is_deaf(self, member: MemberId) -> bool:
        """Return whether the member was stopped for missing acks and has confirmed none since."""
        return member in self._deaf

    def last_heard_ms(self, session: SessionId) -> int | None:
        kept = self._kept.get(session)
        return kept.received_at_ms if kept else None

    def check_invariants(self) -> None:
        assert self._leading or not (self._kept or self._waiting or self._rounds)
        assert len(self._rounds) <= ROUNDS_IN_FLIGHT_MAX, len(self._rounds)
        for renewals in (self._waiting, *[r.renewals for r in self._rounds.values()]):
            assert self._answerable(renewals), renewals
        assert all(self._next_scan_ms <= at_ms for at_ms in self._deadlines_ms()), self._kept

    def _deadlines_ms(self) -> Iterator[int]:
        """Yield the times at which sessions expire or become deaf unless renewals prevent it."""
        for kept in self._kept.values():
            yield kept.received_at_ms + self._term_ms
            if kept.unheard_since_ms is not None:
                yield kept.unheard_since_ms + DEAF_TTLS * self._ttl_ms

    def _answerable(self, renewals: Iterable[SessionId]) -> bool:
        return all(s in self._kept and not self._kept[s].stopped for s in renewals)

    def _refusal(self, session: SessionId, member: MemberId) -> RenewRefusal | None:
        if not self._leading:
            return RenewRefusal.NOT_LEADER
        kept = self._kept.get(session)
        if kept is None or kept.member != member:
            return RenewRefusal.UNKNOWN_SESSION
        if kept.stopped:
            return RenewRefusal.SESSION_STOPPED
        if len(self._waiting) >= WAITING_MAX and session not in self._waiting:
            return RenewRefusal.OVERLOADED
        return None

    def _silence(self, session: SessionId) -> None:
        self._waiting.pop(session, None)
        for waiting in self._rounds.values():
            waiting.renewals.pop(session, None)

    def _give_up_old_rounds(self, now_ms: int) -> None:
        """Drop unconfirmed rounds older than the TTL: their leases would already have ended."""
        for context, begun in list(self._rounds.items()):
            if now_ms - begun.began_at_ms >= self._ttl_ms:
                del self._rounds[context]
                self.stats.rounds_lost += 1
