"""One member's access to the replicated store: writes, linearizable reads and keep-alives.

Any member accepts requests. A write is forwarded to the leader, and the accepting member obtains
the result when it applies the entry itself; results are never sent between members. A read requests
a read index (all reads of one loop iteration share a round) and may read the store once that index
is applied.

Each attempt that was not refused may put the write into the log once. So an attempt with an unknown
outcome is retried only if the write belongs to a client session, which deduplicates it. Any other
write waits until its deadline and then fails with an unknown outcome.
"""

import heapq
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field

from parti_kv.codec import decode_command, encode_command
from parti_kv.commands import (
    FORWARDABLE,
    CloseSession,
    Configure,
    ExpireSession,
    OpenSession,
    Writes,
)
from parti_kv.errors import MalformedKvError
from parti_kv.store import KvStore
from parti_kv.txn import Answers
from parti_kv.values import SessionId, Status
from parti_raft.replica.replica import Replica
from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import NO_MEMBER, LogIndex, MemberId
from parti_shard.kv.refusals import undecided
from parti_shard.kv.session_keeper import KvKeeper
from parti_shard.kv.stats import Kind, KvStats
from parti_shard.kv.tags import (
    KvCommandTag,
    KvKeepTag,
    KvOwnTag,
    KvReadTag,
    KvRemoteTag,
    KvRoundTag,
    KvTag,
)
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.protocol.kv_frames import KvKeep, KvKept, KvPropose, KvRefused
from parti_shard.protocol.member_frames import KvFrame
from parti_shard.state_machine.cluster_machine import ClusterMachine

RETRY_MS = 500  # an unanswered write is sent to the leader again after this time
PENDING_MAX = 4_096  # Pending writes, reads and keep-alives are each limited to this number.
PENDING_BYTES_MAX = 64 << 20
KEEP_TIMEOUT_MS = 1_000  # A keep-alive fails after this time; the client then retries it.
TIMEOUT_MS = 10_000  # default if the caller gives no timeout
TIMEOUT_MS_MAX = 60_000

_RUNS = 1 << 20
_OVERLOADED = Failure(
    Reason.OVERLOADED,
    Executed.NO,
    f"store requests fill the limit of {PENDING_MAX} or {PENDING_BYTES_MAX} bytes: retry later",
)
_TRANSIENT = frozenset({Reason.NO_LEADER, Reason.PROPOSAL_DROPPED})


@dataclass(slots=True)
class KvOutcomes:
    """Outcomes of local requests, collected for the driver."""

    answered: list[tuple[Hashable, object]] = field(default_factory=list)
    readable: list[tuple[Hashable, LogIndex]] = field(default_factory=list)
    failed: list[tuple[Hashable, Failure]] = field(default_factory=list)


@dataclass(slots=True)
class _Write:
    tag: Hashable
    kinds: Sequence[int]  # the kind of each operation, for statistics
    command: bytes
    deadline_ms: int
    retryable: bool
    open_attempt: bool = False  # True if an attempt to send this write has an unknown outcome.
    retry_at_ms: int = 0
    sent: int = 0


@dataclass(slots=True)
class _Read:
    tag: Hashable
    count: int  # number of read operations, for statistics
    deadline_ms: int
    asked: bool = False


@dataclass(slots=True)
class _Keep:
    tag: Hashable
    count: int
    deadline_ms: int


class KvAccess:
    """Tracks this member's store requests. `send` sends a frame to any member, including itself."""

    def __init__(
        self,
        me: MemberId,
        store: KvStore,
        machine: ClusterMachine,
        replica: Replica,
        send: Callable[[MemberId, KvFrame], None],
        *,
        origin: int,
        bytes_max: int,
    ) -> None:
        self.store = store
        self.stats = KvStats()
        self.keeper = KvKeeper(store)
        self._me = me
        self._machine = machine
        self._replica = replica
        self._send = send
        self._origin = origin
        self._bytes_max = bytes_max
        self._outcomes = KvOutcomes()
        # Start far from the previous run's request numbers: an old leader may still refuse those.
        self._requests = origin % _RUNS << 40
        self._writes: dict[int, _Write] = {}
        self._writes_bytes = 0
        self._reads: dict[int, _Read] = {}
        # A heap of the reads whose read index the leader has confirmed.
        self._confirmed: list[tuple[LogIndex, int]] = []
        self._keeps: dict[int, _Keep] = {}
        self._term = 0  # the term in which this member leads; 0 if it does not
        self._leader = NO_MEMBER

    # --- client requests ---

    def write(self, tag: Hashable, writes: Writes, now_ms: int, timeout_ms: int) -> None:
        """Submit a batch of writes. Its outcome appears in `take_outcomes` under `tag`."""
        writes.origin, writes.request = self._origin, self._requests + 1
        write = _Write(
            tag,
            writes.ops,
            encode_command(writes, self.store.level),
            now_ms + _bounded(timeout_ms),
            bool(writes.session),
        )
        self._enter(write, now_ms)

    def open_session(
        self, tag: Hashable, nonce: int, ttl_ms: int, now_ms: int, timeout_ms: int
    ) -> None:
        """Open a client session. Repeating the nonce returns the same session."""
        command = encode_command(
            OpenSession(nonce, ttl_ms, self._origin, self._requests + 1), self.store.level
        )
        deadline_ms = now_ms + _bounded(timeout_ms)
        write = _Write(tag, (Kind.OPEN_SESSION,), command, deadline_ms, retryable=True)
        self._enter(write, now_ms)

    def close_session(
        self, tag: Hashable, session: SessionId, now_ms: int, timeout_ms: int
    ) -> None:
        """Close a client session."""
        command = encode_command(
            CloseSession(session, self._origin, self._requests + 1), self.store.level
        )
        deadline_ms = now_ms + _bounded(timeout_ms)
        write = _Write(tag, (Kind.CLOSE_SESSION,), command, deadline_ms, retryable=True)
        self._enter(write, now_ms)

    def read(self, tag: Hashable, now_ms: int, timeout_ms: int, count: int = 1) -> None:
        """Request a linearizable read: report `tag` once all earlier writes are applied here."""
        read = _Read(tag, count, now_ms + _bounded(timeout_ms))
        if len(self._reads) >= PENDING_MAX:
            self._fail_read(read, _OVERLOADED)
            return
        self._requests += 1
        self._reads[self._requests] = read
        self._ask_read(self._requests, read)

    def keep_alive(self, tag: Hashable, sessions: tuple[SessionId, ...], now_ms: int) -> None:
        """Renew client sessions at the leader; the result tells which are still alive."""
        leader = self._replica.leader
        keep = _Keep(tag, len(sessions), now_ms + KEEP_TIMEOUT_MS)
        if len(self._keeps) >= PENDING_MAX:
            self._fail_keep(keep, _OVERLOADED)
        elif leader == NO_MEMBER:
            failure = Failure(Reason.NO_LEADER, Executed.NO, "no leader is known here")
            self._fail_keep(keep, failure)
        else:
            self._requests += 1
            self._keeps[self._requests] = keep
            self._send(leader, KvKeep(self._requests, sessions))

    # --- frames from members ---

    def receive(self, sender: MemberId, frame: KvFrame, now_ms: int) -> None:
        """Handle a frame that `check_kv_frame` has validated."""
        if isinstance(frame, KvPropose):
            if self._replica.is_leader:
                self._replica.propose(KvRemoteTag(sender, frame.request), frame.command)
            else:
                self._send(sender, KvRefused(frame.request, Reason.NO_LEADER))
        elif isinstance(frame, KvRefused):
            self._refused(frame.request, frame.reason, now_ms)
        elif isinstance(frame, KvKeep):
            self._keep(sender, frame, now_ms)
        else:
            self._kept(frame)

    def _keep(self, sender: MemberId, frame: KvKeep, now_ms: int) -> None:
        unknown_yet = max(frame.sessions, default=0) > self.store.sessions.last_id
        # Refuse an unknown session id too: a follower may have applied more than this leader.
        if not self._term or unknown_yet:
            self._send(sender, KvKept(frame.request, Reason.NO_LEADER))
            return
        alive = self.keeper.keep_alive(frame.sessions, now_ms)
        self._replica.read(KvKeepTag(sender, KvKept(frame.request, Reason.OK, alive)))

    def _kept(self, frame: KvKept) -> None:
        keep = self._keeps.pop(frame.request, None)
        if keep is None:
            return
        if frame.reason is Reason.OK:
            over = Status.SESSION_OVER
            statuses = [Status.OK if lives else over for lives in frame.alive]
            self.stats.answer([Kind.KEEP_ALIVE] * len(statuses), statuses)
            self._outcomes.answered.append((keep.tag, frame.alive))
        else:
            failure = Failure(
                frame.reason, Executed.NO, "the leader could not confirm the keep-alive; retry"
            )
            self._fail_keep(keep, failure)

    # --- replica events ---

    def dropped(self, tag: KvCommandTag, failure: Failure, now_ms: int) -> None:
        """Handle a proposal that was dropped or whose outcome is unknown."""
        if isinstance(tag, KvOwnTag):
            return  # `_lead` proposes the leader's own command again if it is still needed.
        if isinstance(tag, KvRemoteTag):
            if failure.executed is Executed.NO:
                self._send(tag.member, KvRefused(tag.request, failure.reason))
        elif failure.executed is Executed.NO:
            self._refused(tag.request, failure.reason, now_ms)
        else:
            self._lost(tag.request, failure)

    def read_confirmed(self, tag: KvRoundTag, index: LogIndex) -> None:
        """Handle a read round that a quorum has confirmed."""
        if isinstance(tag, KvKeepTag):
            self._send(tag.member, tag.answer)
        elif tag.read in self._reads:
            heapq.heappush(self._confirmed, (index, tag.read))

    def read_dropped(self, tag: KvRoundTag) -> None:
        """Handle a lost read round: refuse a keep-alive, or retry a read at the next tick."""
        if isinstance(tag, KvKeepTag):
            self._send(tag.member, KvKept(tag.answer.request, Reason.NO_LEADER))
        elif tag.read in self._reads:
            self._reads[tag.read].asked = False

    # --- periodic work ---

    def follow(self, now_ms: int) -> None:
        """Complete the writes and reads that are now applied, and track leader changes."""
        for request, answers in self._machine.take_answered():
            self._answered(request, answers)
        applied = self._replica.applied_index
        while self._confirmed and self._confirmed[0][0] <= applied:
            index, number = heapq.heappop(self._confirmed)
            read = self._reads.pop(number, None)
            if read is not None:
                self.stats.succeed(Kind.READ, read.count)
                self._outcomes.readable.append((read.tag, index))
        self._follow_leader(now_ms)

    def _follow_leader(self, now_ms: int) -> None:
        replica = self._replica
        term = replica.raw.term if replica.leads_with_own_entry else 0
        if term != self._term:
            self._term = term
            if term:
                self.keeper.became_leader(now_ms)
            else:
                self.keeper.lost_leadership()
        if replica.leader != self._leader:
            self._leader = replica.leader
            self._leader_changed(now_ms)

    def _leader_changed(self, now_ms: int) -> None:
        """Resend retryable writes and unconfirmed reads, which the old leader may have lost."""
        if self._leader == NO_MEMBER:
            return
        for number, write in self._writes.items():
            if write.retryable or not write.open_attempt:
                self._hand_over(number, write, now_ms)
        known = {number for _, number in self._confirmed}
        for number, read in self._reads.items():
            if number not in known:
                self._ask_read(number, read)

    def tick(self, now_ms: int) -> None:
        """Fail overdue requests, retry pending ones and, as the leader, expire sessions."""
        for number, write in list(self._writes.items()):
            if now_ms >= write.deadline_ms:
                self._time_out(number, write)
            elif now_ms >= write.retry_at_ms and (write.retryable or not write.open_attempt):
                self._hand_over(number, write, now_ms)
        for number, read in list(self._reads.items()):
            if now_ms >= read.deadline_ms:
                del self._reads[number]
                self._fail_read(read, _too_late(Executed.NO))
            elif not read.asked:
                self._ask_read(number, read)
        for number, keep in list(self._keeps.items()):
            if now_ms >= keep.deadline_ms:
                del self._keeps[number]
                self._fail_keep(keep, _too_late(Executed.UNKNOWN))
        self._lead(now_ms)

    def _lead(self, now_ms: int) -> None:
        """As the leader, propose the configured size limit and the expiry of silent sessions."""
        replica = self._replica
        if not self._term or not replica.is_leader or replica.raw.term != self._term:
            return
        if self.store.bytes_max != self._bytes_max:
            replica.propose(
                KvOwnTag(), encode_command(Configure(self._bytes_max), self.store.level)
            )
        for session in self.keeper.take_silent(now_ms):
            replica.propose(KvOwnTag(), encode_command(ExpireSession(session), self.store.level))

    def take_outcomes(self) -> KvOutcomes | None:
        """Return the outcomes collected since the last call; None if there are none."""
        outcomes = self._outcomes
        if not (outcomes.answered or outcomes.readable or outcomes.failed):
            return None
        self._outcomes = KvOutcomes()
        return outcomes

    def check_invariants(self) -> None:
        """Assert the bounds and counters of pending requests. The store has its own check."""
        assert len(self._writes) <= PENDING_MAX, len(self._writes)
        assert len(self._reads) <= PENDING_MAX, len(self._reads)
        size_bytes = sum(len(write.command) for write in self._writes.values())
        assert size_bytes == self._writes_bytes, (size_bytes, self._writes_bytes)

    # --- pending writes ---

    def _enter(self, write: _Write, now_ms: int) -> None:
        size_bytes = self._writes_bytes + len(write.command)
        if len(self._writes) >= PENDING_MAX or size_bytes > PENDING_BYTES_MAX:
            self._fail_write(write, _OVERLOADED)
            return
        self._requests += 1
        self._writes_bytes = size_bytes
        self._writes[self._requests] = write
        self._hand_over(self._requests, write, now_ms)

    def _hand_over(self, number: int, write: _Write, now_ms: int) -> None:
        """Send the write to the leader. Without one, it is sent when a leader becomes known."""
        write.retry_at_ms = now_ms + RETRY_MS
        leader = self._replica.leader
        if leader == NO_MEMBER:
            return
        self.stats.repeated += write.sent > 0
        write.sent += 1
        write.open_attempt = True
        if leader == self._me:
            self._replica.propose(KvTag(number), write.command)
        else:
            self.stats.handed_over += 1
            self._send(leader, KvPropose(number, write.command))

    def _answered(self, number: int, answers: Answers) -> None:
        write = self._forget(number)
        if write is None:
            return
        # Only a retryable write that was sent repeatedly may have been applied before.
        again = write.retryable and write.sent > 1
        if again and max(answers.statuses, default=0) >= Status.SESSION_OVER:
            # This refusal is not final. An earlier attempt may have been applied and its result
            # lost to a snapshot, or a later attempt may find room.
            self._fail_write(write, undecided(max(answers.statuses)))
            return
        self.stats.answer(write.kinds, answers.statuses)
        self._outcomes.answered.append((write.tag, answers))

    def _refused(self, number: int, reason: Reason, now_ms: int) -> None:
        """Handle a refused attempt: retry it, wait for an earlier attempt, or fail the write."""
        write = self._writes.get(number)
        if write is None:
            return
        if not write.retryable:
            write.open_attempt = False
        if reason in _TRANSIENT:
            write.retry_at_ms = now_ms  # retry at the next tick or leader change
        elif write.retryable and write.sent > 1:
            pass  # Keep the write pending: an earlier attempt may still be in the log.
        else:
            self._forget(number)
            failure = Failure(reason, Executed.NO, "the leader refuses the write")
            self._fail_write(write, failure)

    def _lost(self, number: int, failure: Failure) -> None:
        write = self._writes.get(number)
        if write is not None and not write.retryable:
            self._forget(number)
            self._fail_write(write, failure)

    def _time_out(self, number: int, write: _Write) -> None:
        self._forget(number)
        executed = Executed.UNKNOWN if write.open_attempt else Executed.NO
        self._fail_write(write, _too_late(executed))

    def _forget(self, number: int) -> _Write | None:
        write = self._writes.pop(number, None)
        if write is not None:
            self._writes_bytes -= len(write.command)
        return write

    def _ask_read(self, number: int, read: _Read) -> None:
        read.asked = True
        self._replica.read(KvReadTag(number))

    def _fail_write(self, write: _Write, failure: Failure) -> None:
        self.stats.fail(write.kinds, failure)
        self._outcomes.failed.append((write.tag, failure))

    def _fail_read(self, read: _Read, failure: Failure) -> None:
        self.stats.fail([Kind.READ] * read.count, failure)
        self._outcomes.failed.append((read.tag, failure))

    def _fail_keep(self, keep: _Keep, failure: Failure) -> None:
        self.stats.fail([Kind.KEEP_ALIVE] * keep.count, failure)
        self._outcomes.failed.append((keep.tag, failure))


def check_kv_frame(frame: KvFrame) -> None:
    """Raise MalformedFrameError if the frame forwards an invalid or leader-only command."""
    if not isinstance(frame, KvPropose):
        return
    try:
        command = decode_command(frame.command, NEWEST_LEVEL)
    except MalformedKvError as error:
        raise MalformedFrameError(str(error)) from error
    if not isinstance(command, FORWARDABLE):
        raise MalformedFrameError("a command that only a leader may propose was forwarded")


def _bounded(timeout_ms: int) -> int:
    return min(timeout_ms or TIMEOUT_MS, TIMEOUT_MS_MAX)


def _too_late(executed: Executed) -> Failure:
    return Failure(Reason.DEADLINE_EXCEEDED, executed, "no answer within the time given")
