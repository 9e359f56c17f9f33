"""Read one feed in one partition for one epoch: claim the checkpoint, run records, and commit."""

import asyncio
import contextlib
import logging
import time
from collections import deque
from collections.abc import Coroutine
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Any, NoReturn

from msgspec.structs import replace

from parti._serving.handler import GiveBack
from parti._serving.owned_partition import OwnedPartition
from parti._serving.retries import reported_retry
from parti._transport.calls import Backoff
from parti.feeds import _failures as failures
from parti.feeds import _limits as limits
from parti.feeds import _tasks as tasks
from parti.feeds._commits import Claim, Commits
from parti.feeds._crashes import CrashGuard, WorkerCrashedError, backoff_s
from parti.feeds._feed import Feed, FeedMessage
from parti.feeds._proofs import PositionLostError, flush, proofs_apart, without_proof
from parti.feeds._reports import RecordCounts
from parti.feeds._retries import FailureLog, describe
from parti.feeds._source import Gap, Progress, Record, SourceError
from parti.feeds._start import position_in_database
from parti.feeds._strays import keep_counting
from parti.feeds._window import Window
from parti_common.formats.checkpoints import Checkpoint, Slot
from parti_common.tasks import start_task
from parti_common.untraced import in_untraced_task

logger = logging.getLogger("parti.feeds")


@dataclass(slots=True)
class Shared:
    """The state that all partitions of a feed share within a worker."""

    feed: Feed
    commits: Commits
    records_max: int
    # A worker-wide lock, so that only one record suspected of crashing workers runs at a time.
    suspects: asyncio.Lock
    records: RecordCounts
    # For each slot that is being read: whether its last poll or read has reached the broker.
    reaches_broker: dict[Slot, bool] = field(default_factory=dict)
    failure_log: FailureLog = field(default_factory=FailureLog)
    began_s: float = field(default_factory=time.monotonic)

    def until_poll_s(self) -> float:
        """Return the time until the next poll. Partitions poll together, so they share a commit."""
        every_s = limits.POLL_EVERY_S
        left_s = every_s - (time.monotonic() - self.began_s) % every_s
        return left_s if left_s > every_s / 100 else left_s + every_s  # a timer may fire early


class Reading:
    def __init__(
        self, shared: Shared, owned: OwnedPartition, slot: Slot, first: Checkpoint, revision: int
    ) -> None:
        self._feed = shared.feed
        self._source = shared.feed.source
        self._commits = shared.commits
        self._failure_log = shared.failure_log
        self._until_poll_s = shared.until_poll_s
        self._suspects = shared.suspects
        self._records = shared.records
        self._reaches_broker = shared.reaches_broker
        self._guard = CrashGuard(first)
        # The record that is running alone because it may have crashed a previous worker.
        self._isolated: FeedMessage | None = None
        self._isolated_returned = asyncio.Event()
        self._owned = owned
        self._slot = slot
        self._slot_name = str(slot)
        self._source_partition = slot.partition % self._source.partitions
        self._fields = first  # the checkpoint's fields that the window does not track
        self._done_before = set(first.ahead)
        self._failing: dict[int, str] = {}  # the error text of each failing record, by message id
        self._first_undone_at_polls: deque[str] = deque(
            maxlen=limits.STUCK_POLLS
        )  # first undone positions
        self._claim = Claim(slot, revision, self._checkpoint)
        self._window = Window(
            owned, shared.records_max, shared.records, self._advanced, self._failed
        )
        self._window.position = self._window.read_until = first.position
        self._window.handled = first.handled
        self._tasks: set[asyncio.Task[None]] = set()
        self._context = copy_context()  # for the application's functions, since reading is untraced

    async def run(self) -> None:
        """Read until another writer changes the checkpoint. The caller must then call `close`."""
        if not await self._committed():
            return
        self._spawn(self._keep_reading())
        self._spawn(self._keep_polling())
        if self._slot.partition == 0:
            self._spawn(keep_counting(self._source, self._counted_strays))
        await self._claim.lost.wait()

    async def close(self) -> None:
        """Stop reading, wait for running handlers, and make the final commit."""
        self._window.closed = True
        try:
            try:
                if not self._owned.assignment.cut and not self._claim.lost.is_set():
                    await flush(self._source, self._source_partition)
            finally:
                await tasks.end(self._tasks)
            await self._window.close()
            self._guard.closed()
            cut = self._owned.assignment.cut
            timeout_s = limits.CUT_COMMIT_S_MAX if cut else limits.COMMIT_S_MAX
            await self._commits.now(self._claim, timeout_s)
        finally:
            self._claim.lost.set()
            self._reaches_broker.pop(self._slot, None)

    # -- the checkpoint

    def _checkpoint(self) -> Checkpoint:
        window = self._window
        # Records that finished out of order are listed only in the final commit, so that a move
        # repeats nothing. After a crash they run again.
        ahead = [*window.done_ahead(), *sorted(self._done_before)] if window.closed else []
        error = self._fields.stopped or self._fields.error
        checkpoint = replace(
            self._guard.added_to(self._fields),
            position=window.position,
            handled=window.handled if self._feed.positions else "",
            ahead=tuple(ahead[: 2 * limits.WINDOW_RECORDS_MAX]),
            error=error or self._handler_error() or self._stuck_error(),
        )
        if checkpoint.volatile:
            return replace(checkpoint, position="", ahead=())
        return proofs_apart(self._source, checkpoint)

    def _handler_error(self) -> str:
        self._failing = {n: text for n, text in self._failing.items() if self._window.holds(n)}
        return next(iter(self._failing.values()), "")

    def _stuck_error(self) -> str:
        """Return an error text if the same record has been undone for many polls.

        This reveals a handler that hangs or keeps raising `GiveBack`, which causes no other error.
        """
        first = self._window.first_undone
        if not first or self._first_undone_at_polls.count(first) != limits.STUCK_POLLS:
            return ""
        return f"the record at {without_proof(self._source, first)} is still not done"

    def _changed(self) -> None:
        self._commits.soon(self._claim)

    def _advanced(self) -> None:
        if self._isolated is not None and not self._window.holds(self._isolated.id):
            self._guard.finished(without_proof(self._source, self._isolated.position))
            self._isolated = None
            self._isolated_returned.set()
        self._changed()

    async def _committed(self) -> bool:
        """Store the checkpoint, retrying as needed. Return False if another writer took it over."""
        while not await self._commits.now(self._claim, limits.COMMIT_S_MAX):
            if self._claim.lost.is_set():
                return False
        return True

    def _update(self, **parts: Any) -> None:
        self._fields = replace(self._fields, **parts)
        self._changed()

    # -- reading

    async def _keep_reading(self) -> None:
        backoff = Backoff()
        while not self._window.closed and not self._fields.stopped:
            try:
                await in_untraced_task(self._read(backoff))
            except PositionLostError as error:
                self._update(stopped=describe(error))
            except (Exception, asyncio.CancelledError) as error:
                if isinstance(error, asyncio.CancelledError) and tasks.is_cancelled():
                    raise
                # Only a poll says False: an idle source may never show that it reads again.
                if self._reaches_broker.get(self._slot):
                    del self._reaches_broker[self._slot]
                self._update(error=describe(error))
                await self._failure_log.pause(f"{self._slot} is not read", error, backoff)
            else:
                await asyncio.sleep(backoff.next_s())
        if self._fields.stopped:
            logger.error("feed %s is stopped: %s", self._slot, self._fields.stopped)

    async def _read(self, backoff: Backoff) -> None:
        window = self._window
        count = 0
        items = self._source.read(self._source_partition, window.read_until)
        async with contextlib.aclosing(items):
            async for item in items:
                if window.closed and not self._only_advances(item):
                    return
                if isinstance(item, Gap) and self._stops_at(item):
                    await self._stop_at(item)
                message = self._take(item)
                count += 1
                if count == 1:
                    backoff.reset()
                    self._reaches_broker[self._slot] = True
                    self._update(error="")
                if message is not None and self._guard.isolating:
                    await self._run_isolated(message)
                elif message is not None and not window.add(message, item.position):
                    await window.wait_for_room()
                elif not count % limits.WINDOW_RECORDS_MAX:  # yield while skipping many records
                    await asyncio.sleep(0)

    def _take(self, item: Record | Progress | Gap) -> FeedMessage | None:
        """Return the message for a record that must run; otherwise move the position past it."""
        position = item.position
        if type(position) is not str or len(position) > limits.POSITION_CHARS_MAX:
            raise SourceError(
                f"a position must be a str of up to {limits.POSITION_CHARS_MAX} characters"
            )
        if self._done_before and not isinstance(item, Gap) and self._take_done(position):
            self._window.add_done(position)
        elif isinstance(item, Record) and self._is_ours(item):
            return self._message_of(item)
        else:
            if isinstance(item, Gap):
                self._report(item)
            self._window.pass_over(position)
        return None

    def _take_done(self, position: str) -> bool:
        """Return whether a former owner has handled this record, and forget that it has."""
        bare = without_proof(self._source, position)  # as a release up to 0.4 lists it
        done = self._done_before & {position, bare}
        self._done_before -= done
        return bool(done)

    def _is_ours(self, record: Record) -> bool:
        """Return whether the record belongs to this partition, of those that read the source's.

        Raise SourceError if the publisher put its key into the wrong partition of the source.
        """
        if not record.key:
            return self._slot.partition == self._source_partition
        hashed = self._source.hash_of(record.key)
        expected = hashed % self._source.partitions
        if expected != self._source_partition and not self._feed.free_placement:
            error = SourceError(
                f"the record at {record.position} is in partition {self._source_partition}, but "
                f"its key belongs to {expected}: its publisher uses another hash or another "
                "number of partitions. Set key_hash=, or Feed(source, free_placement=True)"
            )
            if self._source.replayable:
                raise error
            # Without a log to return to, stopping would lose the other keys' records too.
            self._failure_log.note(f"{self._slot} drops a record", error)
            self._update(gaps=self._fields.gaps + 1)
            return False
        # Offset the hash, so that a key that its publisher placed in any source partition still
        # maps to one of the cluster partitions that read it.
        shifted = hashed - expected + self._source_partition
        return shifted % self._slot.partitions == self._slot.partition

    def _message_of(self, record: Record) -> FeedMessage:
        owned = self._owned
        return FeedMessage(
            owned.partition,
            owned.epoch,
            record.key,
            record.payload,
            dict(record.headers),
            id=next(owned.runners.offer_ids),
            _end=owned.assignment.end,
            feed=self._slot.feed,
            slot=self._slot_name,
            position=without_proof(self._source, record.position),
            _record=record,
        )

    def _only_advances(self, item: Record | Progress | Gap) -> bool:
        return isinstance(item, Progress) or (isinstance(item, Gap) and not self._stops_at(item))

    def _stops_at(self, gap: Gap) -> bool:
        on_gap = self._feed.on_gap
        return on_gap == "stop" or (on_gap == "stop_on_loss" and not gap.tolerable)

    async def _stop_at(self, gap: Gap) -> NoReturn:
        """Stop once the records before the gap are done: a new position would skip them too."""
        while self._window.undone_count:
            await self._window.wait_for_room()
        raise PositionLostError(f"{gap.text}: continue with `parti feeds set-position`")

    def _report(self, gap: Gap) -> None:
        logger.error("feed %s: %s", self._slot, gap.text)
        self._update(gaps=self._fields.gaps + 1)

    # -- records after a crash

    async def _run_isolated(self, message: FeedMessage) -> None:
        """Run one record alone in its partition, after committing that it is about to run.

        Records that were running in an earlier crash also run one at a time in the whole worker.
        Otherwise a slow record of another partition would be blamed for every crash too.
        """
        crashes = self._guard.crashes_of(message.position)
        if not crashes:
            await self._run_counted(message)
            return
        text = f"{crashes} workers exited while they ran the record at {message.position}"
        logger.error("feed %s: %s", self._slot, text)
        if crashes >= limits.CRASHES_MAX and self._feed.dead_letters is not None:
            message.attempt = crashes
            await self._owned.leased()
            async with tasks.guarded_call():
                await self._store_dead_letter(message, WorkerCrashedError(text))
            self._guard.finished(message.position)
            self._window.pass_over(_source_position(message))
            return
        self._update(error=f"{text}: fix the handler, or skip it with `parti feeds set-position`")
        await asyncio.sleep(backoff_s(crashes))
        async with tasks.held_if_possible(self._suspects, limits.SUSPECT_WAIT_S_MAX):
            with reported_retry(self._owned.assignment.outbox, self._owned.partition):
                await self._run_counted(message)
        self._update(error="")

    async def _run_counted(self, message: FeedMessage) -> None:
        """Commit the run of a record, start it, and wait until its handler returns or raises."""
        self._guard.starting(message.position)
        if not await self._committed():
            # Another writer took over the checkpoint, so start no further record before `close`.
            self._window.closed = True
            return
        self._isolated = message
        self._isolated_returned.clear()
        has_room = self._window.add(message, _source_position(message))
        await self._isolated_returned.wait()
        if not has_room and self._window.holds(message.id):
            await self._window.wait_for_room()

    # -- polling

    async def _keep_polling(self) -> None:
        while not self._window.closed:
            await asyncio.sleep(self._until_poll_s())
            self._first_undone_at_polls.append(self._window.first_undone)
            await self._commits.check_for_writers(self._claim)
            self._update(lag=await self._lag())
            first = self._window.first_undone
            advancing = not first or self._first_undone_at_polls.count(first) <= 1
            self._guard.polled(failing=bool(self._fields.error), advancing=advancing)

    def _counted_strays(self, count: int | None, text: str) -> None:
        self._update(strays=count, stray_text=text)

    async def _lag(self) -> int | None:
        undone = self._window.undone_count
        try:
            async with tasks.guarded_call():
                asking = self._source.lag(self._source_partition, self._window.read_until)
                unread = await in_untraced_task(asking)
        except Exception:  # noqa: BLE001 - any client error; the reader reports it
            self._reaches_broker[self._slot] = False
            return None
        if unread is not None:
            self._reaches_broker[self._slot] = True
        elif not self._reaches_broker.get(self._slot):
            self._reaches_broker.pop(self._slot, None)
        sharing = self._slot.partitions // self._source.partitions
        return None if unread is None else undone + -(-unread // sharing)

    # -- records that failed

    def _failed(self, message: FeedMessage, error: BaseException) -> None:
        # A suspected record that raised stops running alone, so that its retries do not delay other
        # keys.
        if message is self._isolated:
            self._guard.stop_isolating()
            self._isolated_returned.set()
        self._spawn(self._recover(message, error))

    async def _recover(self, message: FeedMessage, error: BaseException) -> None:
        if isinstance(error, GiveBack):
            await asyncio.sleep(error.after)
            self._window.offer(message)
            return
        self._record_failure(message, "fails", error)
        if await self._settled(message, error):
            self._window.finish(message)
        else:
            message.attempt += 1
            self._window.offer(message)

    async def _settled(self, message: FeedMessage, error: BaseException) -> bool:
        """Return whether a failed record took effect or became a dead letter; False means retry.

        Errors of the database or the broker are retried until the answer is known.
        """
        await failures.pause_after(message.attempt)
        backoff = Backoff()
        while True:
            # Wait for a lease first: without one, the fencing check fails valid records too.
            await self._owned.leased()
            try:
                async with tasks.guarded_call():
                    took_effect = await self._took_effect(message)
                    return took_effect or await self._dead_lettered(message, error)
            except Exception as failure:  # noqa: BLE001 - from the application or the broker
                self._record_failure(message, "has failed and cannot be settled", failure)
                await self._failure_log.pause(f"{self._slot} waits", failure, backoff)

    async def _took_effect(self, message: FeedMessage) -> bool:
        """Return whether the handler's transaction committed although the handler raised."""
        stored = await position_in_database(self._feed, self._owned)
        if not stored or stored != message.position:
            return False
        if stored == self._window.handled and stored != _source_position(message):
            # The database had this position before: after `set-position`, it can be that of a
            # record that the broker has lost. With its proof, the position differs from that one.
            message.position = _source_position(message)
            return False
        self._window.handled = stored
        return True

    async def _dead_lettered(self, message: FeedMessage, error: BaseException) -> bool:
        if self._feed.dead_letters is None or message.attempt < self._feed.attempts:
            return False
        await self._store_dead_letter(message, error)
        return True

    async def _store_dead_letter(self, message: FeedMessage, error: BaseException) -> None:
        storing = failures.put_aside(self._feed, message, error)
        await self._context.copy().run(tasks.in_own_task, storing)
        self._update(dead_letters=self._fields.dead_letters + 1)

    def _record_failure(self, message: FeedMessage, what: str, error: BaseException) -> None:
        self._failing[message.id] = f"the record at {message.position} {what}: {describe(error)}"
        self._changed()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._context.copy().run(start_task, work, name="parti-feed")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(self._owned.runners.crash.watch)


def _source_position(message: FeedMessage) -> str:
    """Return the position of a message's record as its source gave it, with any proof."""
    record = message._record  # noqa: SLF001 - hidden only from applications
    assert record is not None
    return record.position
