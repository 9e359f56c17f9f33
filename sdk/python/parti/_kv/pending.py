"""Tracks every read and write of the store from its call to its outcome.

This module uses no event loop or clock: the owning link passes the time in monotonic seconds.

Invariants:
    - A write gets a sequence number in its session when it is first sent. It keeps that number
      when resent, so it is applied once. It is resent until it is answered or times out.
    - `acknowledged_below` never passes a write that may still be resent.
    - A refusal is reported as "not executed" only for a write that was sent once.
"""

import asyncio
from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from parti import _limits as limits
from parti._errors import (
    Executed,
    NotExecuted,
    PartiError,
    Reason,
    UnknownOutcome,
    error_from_detail,
)
from parti._kv.values import Entry
from parti_proto import kv_pb2

NO_CONDITION: Final = (1 << 64) - 1
_SIZE_OVERHEAD: Final = 24
_REFUSED_FROM: Final = int(kv_pb2.KV_STATUS_SESSION_OVER)
_REASONS: Final = {
    int(kv_pb2.KV_STATUS_FORGOTTEN): Reason.INVALID_ARGUMENT,
    int(kv_pb2.KV_STATUS_WINDOW_FULL): Reason.OVERLOADED,
    int(kv_pb2.KV_STATUS_ANSWER_TOO_LARGE): Reason.PAYLOAD_TOO_LARGE,
}
# A stream reports a refusal by its status alone, so the SDK adds the limit.
_LIMITS: Final = {
    int(kv_pb2.KV_STATUS_STORE_FULL): "; delete keys, or raise kv_bytes_max",
    int(kv_pb2.KV_STATUS_LOCKS_FULL): (
        f"; the limits are {limits.KV_LOCK_TICKETS_MAX} sessions that hold or wait for one lock, "
        f"and {limits.KV_LOCKS_MAX} locks"
    ),
    int(kv_pb2.KV_STATUS_ANSWER_TOO_LARGE): (
        f"; a transaction may read {limits.KV_TXN_ANSWER_BYTES_MAX} bytes"
    ),
}

# The store's answer to a write: (status, revision, encoded result of a transaction).
Answer = tuple[int, int, bytes]


class Write:
    """A write that has no outcome yet."""

    __slots__ = ("attempts", "deadline", "expect", "future", "key", "op", "seq", "value")

    def __init__(
        self,
        op: int,
        key: bytes,
        value: bytes,
        expect: int,
        deadline: float,
        future: asyncio.Future[Answer],
    ) -> None:
        self.op = op
        self.key = key
        self.value = value
        self.expect = expect
        self.deadline = deadline
        self.future = future
        self.seq = -1
        self.attempts = 0


class Read:
    """A read that has no outcome yet."""

    __slots__ = ("deadline", "future", "key")

    def __init__(self, key: bytes, deadline: float, future: asyncio.Future[Entry | None]) -> None:
        self.key = key
        self.deadline = deadline
        self.future = future


class Writes:
    """The pending writes of one session. `session` is its id, or 0 until it is open."""

    def __init__(self) -> None:
        self.session = 0
        self.over = False  # the store has reported that the session is over
        self.left = False  # no more writes will be added
        self.queued: deque[Write] = deque()
        # the sent writes that await an answer, by ascending sequence number
        self.sent: dict[int, Write] = {}
        self.must_acknowledge = False  # send an acknowledgement even without a write to carry it
        self._acknowledged = 0
        self._next_seq = 0
        # writes that the store refused because their session had ended
        self._refused: list[Write] = []

    @property
    def acknowledged_below(self) -> int:
        """The lowest sequence number that is neither answered nor abandoned."""
        for seq in self.sent:
            return seq
        return self._next_seq

    def acknowledge(self) -> int:
        """Return the acknowledgement for the next frame and record it as sent."""
        self.must_acknowledge = False
        self._acknowledged = self.acknowledged_below
        return self._acknowledged

    def acknowledge_if_idle(self) -> None:
        """If idle, schedule an acknowledgement so that the store can drop its cached answers."""
        if not self.queued and self._acknowledged < self.acknowledged_below:
            self.must_acknowledge = True

    def take(self, now: float, window: int, cause: str) -> list[Write]:
        """Move as many queued writes as fit into one frame to `sent`, and return them."""
        taken: list[Write] = []
        size_bytes = 0
        queued = self.queued
        end = self.acknowledged_below + window
        while queued and size_bytes < limits.FRAME_BYTES_TARGET:
            write = queued[0]
            if len(taken) >= limits.FRAME_ITEMS_MAX or (write.seq < 0 and self._next_seq >= end):
                break
            queued.popleft()
            if write.future.done() or write.deadline <= now:
                self.give_up(write, cause)
                continue
            if write.seq < 0:
                write.seq = self._next_seq
                self._next_seq += 1
                self.sent[write.seq] = write
            write.attempts += 1
            taken.append(write)
            size_bytes += len(write.key) + len(write.value) + _SIZE_OVERHEAD
        return taken

    def requeue(self, writes: Iterable[Write]) -> None:
        """Put writes back at the front of the queue, in sequence order."""
        self.queued.extendleft(sorted(writes, key=lambda write: -write.seq))

    def unsettled(self) -> list[Write]:
        """Return all writes without an outcome; one that awaits resending may appear twice."""
        return [*self.sent.values(), *self.queued, *self._refused]

    def expire(self, now: float, cause: str) -> None:
        """Drop the writes that have timed out or were cancelled."""
        for write in self.unsettled():
            if write.deadline <= now or write.future.done():
                self.give_up(write, cause)
        self.queued = deque([write for write in self.queued if not write.future.done()])
        self._refused = [write for write in self._refused if not write.future.done()]

    def give_up(self, write: Write, cause: str) -> None:
        """Drop a timed-out or cancelled write; fail it with `UnknownOutcome` if it was sent."""
        self.sent.pop(write.seq, None)
        if write.future.done():
            return
        text = _timeout_text(cause)
        if write.attempts:
            write.future.set_exception(UnknownOutcome(text, Reason.DEADLINE_EXCEEDED))
        else:
            write.future.set_exception(NotExecuted(text, Reason.DEADLINE_EXCEEDED))

    def fail(self, write: Write, error: PartiError) -> None:
        """Fail a write, with `UnknownOutcome` if an earlier attempt may have been applied."""
        self.sent.pop(write.seq, None)
        if write.future.done():
            return
        if write.attempts > 1 and error.executed is Executed.NO:
            text = f"an earlier attempt may have run; the last one: {error.message}"
            error = UnknownOutcome(text, error.reason)
        write.future.set_exception(error)

    def session_over(self, write: Write) -> None:
        """Handle a write that was refused because its session is over.

        A write that was sent once moves to the next session. One that was sent several times fails,
        because an earlier attempt may have been applied. A lock request fails too, because the lock
        belongs to this session. Other writes in flight get their own answers.
        """
        self.over = True
        if write.attempts > 1 or write.op == kv_pb2.KV_OP_ACQUIRE:
            text = "this client's session has expired"
            self.fail(write, NotExecuted(text, Reason.SESSION_OVER))
        else:
            del self.sent[write.seq]
            write.seq, write.attempts = -1, 0
            self._refused.append(write)

    def leave(self) -> list[Write]:
        """Remove and return the writes that were certainly not applied, for another session."""
        rest = [*self._refused, *[write for write in self.queued if write.seq < 0]]
        self.queued = deque([write for write in self.queued if write.seq >= 0])
        self._refused.clear()
        return rest


class Pending:
    """All pending reads and writes of one client."""

    def __init__(self) -> None:
        self.all_writes: list[Writes] = []
        self.window = limits.KV_WINDOW
        self.reads_max = limits.FRAME_ITEMS_MAX
        self.reads: deque[Read] = deque()
        self.reads_sent: dict[int, Read] = {}
        self.paused_until = 0.0
        self.cause = ""  # why operations wait, for their timeouts; empty after a success
        self._refusals = 0  # consecutive refusals, for the backoff
        self._next_read = 0
        self._round_robin = 0

    def take_frame(self, now: float) -> kv_pb2.KvFrame | None:
        """Return the next frame, with reads and one session's writes; None if nothing is ready."""
        if now < self.paused_until:
            return None
        frame: kv_pb2.KvFrame | None = None
        writes = self._next_writes(now)
        if writes is not None:
            owner, taken = writes
            frame = _write_frame(owner, taken, now)
        reads = self._take_reads(now)
        if reads:
            frame = kv_pb2.KvFrame() if frame is None else frame
            frame.read_id.extend(reads)
            frame.read_key.extend([self.reads_sent[number].key for number in reads])
            if not frame.timeout_ms:
                frame.timeout_ms = _timeout_ms(self.reads_sent.values(), now)
        return frame

    def _next_writes(self, now: float) -> tuple[Writes, list[Write]] | None:
        count = len(self.all_writes)
        for _ in range(count):
            self._round_robin = (self._round_robin + 1) % count
            each = self.all_writes[self._round_robin]
            if not each.session:
                continue
            taken = each.take(now, self.window, self.cause)
            if taken or each.must_acknowledge:
                return each, taken
        return None

    def _take_reads(self, now: float) -> list[int]:
        taken: list[int] = []
        room = min(limits.FRAME_ITEMS_MAX, self.reads_max - len(self.reads_sent))
        while self.reads and len(taken) < room:
            read = self.reads.popleft()
            if read.future.done() or read.deadline <= now:
                _give_up_read(read, self.cause)
                continue
            number = self._next_read
            self._next_read += 1
            self.reads_sent[number] = read
            taken.append(number)
        return taken

    def answer(self, frame: kv_pb2.KvAnswers, now: float) -> None:
        """Resolve the reads and writes that the frame answers."""
        if frame.seq:
            self._answer_writes(frame, now)
        if frame.read_id:
            self._answer_reads(frame)
        for refused in frame.refused[:]:
            self._refused(frame.session, refused, now)

    def _answer_writes(self, frame: kv_pb2.KvAnswers, now: float) -> None:
        owner = self._writes_of(frame.session)
        if owner is None:
            return
        seqs = frame.seq[:]
        statuses = frame.status[:] or [kv_pb2.KV_STATUS_OK] * len(seqs)
        results = dict(zip(frame.result_at[:], frame.result[:], strict=True))
        pop = owner.sent.pop
        columns = zip(seqs, statuses, frame.revision[:], strict=True)
        for position, (seq, status, revision) in enumerate(columns):
            if status >= _REFUSED_FROM:
                self._refused_write(owner, seq, status)
                continue
            write = pop(seq, None)
            if write is not None and not write.future.done():
                write.future.set_result((status, revision, results.get(position, b"")))
        if kv_pb2.KV_STATUS_WINDOW_FULL in statuses:
            self._pause(now, "the store has reached its limit of unacknowledged answers")
        else:
            self._refusals, self.cause = 0, ""

    def _answer_reads(self, frame: kv_pb2.KvAnswers) -> None:
        pop = self.reads_sent.pop
        for number, revision, created, value in zip(
            frame.read_id[:],
            frame.read_revision[:],
            frame.read_created[:],
            frame.read_value[:],
            strict=True,
        ):
            read = pop(number, None)
            if read is not None and not read.future.done():
                read.future.set_result(Entry(value, revision, created) if revision else None)
        self._refusals, self.cause = 0, ""

    def _refused_write(self, owner: Writes, seq: int, status: int) -> None:
        write = owner.sent.get(seq)
        if write is None:
            return
        if status == kv_pb2.KV_STATUS_SESSION_OVER:
            owner.session_over(write)
        elif status == kv_pb2.KV_STATUS_WINDOW_FULL:
            owner.requeue([write])
        else:
            reason = _REASONS.get(status, Reason.STORE_FULL)
            name = kv_pb2.KvStatus.Name(status).removeprefix("KV_STATUS_")
            text = f"the store refused the write: {name.lower().replace('_', ' ')}"
            owner.fail(write, NotExecuted(text + _LIMITS.get(status, ""), reason))

    def _refused(self, session: int, refused: kv_pb2.KvRefusal, now: float) -> None:
        error = error_from_detail(refused.detail)
        again = error.executed is Executed.UNKNOWN or error.reason.passing
        owner = self._writes_of(session)
        if owner is not None:
            writes = [owner.sent[seq] for seq in refused.seq if seq in owner.sent]
            if again:
                owner.requeue(writes)
            else:
                for write in writes:
                    owner.fail(write, error)
        for number in refused.read_id:
            read = self.reads_sent.pop(number, None)
            if read is not None and (again or error.reason is Reason.DEADLINE_EXCEEDED):
                self.reads.append(read)
            elif read is not None and not read.future.done():
                read.future.set_exception(error)
        if again:
            self._pause(now, str(error))

    def stream_lost(self) -> None:
        """Queue all unanswered reads and writes again, for the next stream."""
        for each in self.all_writes:
            waiting = set(each.queued)
            each.requeue([write for write in each.sent.values() if write not in waiting])
        self.reads.extendleft(reversed(self.reads_sent.values()))
        self.reads_sent.clear()

    def expire(self, now: float) -> None:
        """Drop the reads and writes that have timed out or were cancelled."""
        for each in self.all_writes:
            each.expire(now, self.cause)
        self.all_writes = [each for each in self.all_writes if not each.left or each.unsettled()]
        late = [n for n, read in self.reads_sent.items() if _is_late(read, now)]
        for number in late:
            _give_up_read(self.reads_sent.pop(number), self.cause)
        if any(_is_late(read, now) for read in self.reads):
            rest = [read for read in self.reads if not _is_late(read, now)]
            for read in self.reads:
                if _is_late(read, now):
                    _give_up_read(read, self.cause)
            self.reads = deque(rest)

    def refuse_all(self, error: PartiError) -> None:
        """Fail all pending reads and writes, because the client is closed or broken."""
        for each in self.all_writes:
            for write in [*each.sent.values(), *each.queued]:
                if write.attempts and not write.future.done():
                    text = f"sent, and not answered: {error.message}"
                    write.future.set_exception(UnknownOutcome(text, Reason.CONNECTION_LOST))
                each.fail(write, error)
            for write in each.leave():
                each.fail(write, error)
        for read in (*self.reads, *self.reads_sent.values()):
            if not read.future.done():
                read.future.set_exception(error)
        self.reads.clear()
        self.reads_sent.clear()

    def _writes_of(self, session: int) -> Writes | None:
        return next((each for each in self.all_writes if each.session == session), None)

    def _pause(self, now: float, cause: str) -> None:
        self.cause = cause
        delay_ms = limits.RETRIES.step_ms(self._refusals)
        self._refusals += 1
        self.paused_until = max(self.paused_until, now + delay_ms / 1000)


def _is_late(read: Read, now: float) -> bool:
    return read.deadline <= now or read.future.done()


def _timeout_text(cause: str) -> str:
    return "no answer within the timeout" + (f"; last failure: {cause}" if cause else "")


def _give_up_read(read: Read, cause: str) -> None:
    if not read.future.done():
        text = _timeout_text(cause)
        read.future.set_exception(NotExecuted(text, Reason.DEADLINE_EXCEEDED))


def _write_frame(owner: Writes, taken: list[Write], now: float) -> kv_pb2.KvFrame:
    frame = kv_pb2.KvFrame(
        timeout_ms=_timeout_ms(taken, now) if taken else 0,
        session=owner.session,
        acknowledged_below=owner.acknowledge(),
        seq=[write.seq for write in taken],
        key=[write.key for write in taken],
        value=[write.value for write in taken],
    )
    ops: list[Any] = [write.op for write in taken]
    if any(op != kv_pb2.KV_OP_PUT for op in ops):
        frame.op.extend(ops)
    expects = [write.expect for write in taken]
    if any(expect != NO_CONDITION for expect in expects):
        frame.expect.extend(expects)
    return frame


def _timeout_ms(items: Iterable[Write | Read], now: float) -> int:
    """Return a frame's timeout: the time until the latest deadline of its operations."""
    longest_s = max(item.deadline for item in items) - now
    return max(1, int(min(longest_s * 1000, limits.TIMEOUT_MS_MAX)))
