"""The partitions a worker serves: from Assign to Released.

    Assign -> on_assigned -> Started -> (Deliver...) -> Revoke -> idle -> on_revoked -> Released
                                                    `-> Cancel: running handlers are cancelled

Invariants:
    - An epoch starts only when every earlier epoch of its partition has been released here, also
      those of an attachment that broke, and those of its ancestors from before their split.
    - `Released` leaves only when no handler, adopted task or partition task of the epoch runs or
      will run.
    - `on_revoked` is called exactly once for every `on_assigned` that returned, and only then.
    - When `on_assigned` raises, the epoch is released without starting, logged and counted;
      where the partition goes next is the cluster's decision.
    - What `on_revoked` returns is passed on as memory only if the epoch was not cut off.
"""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from parti import _limits as limits
from parti._errors import Reason, UnknownOutcome
from parti._serving.assignment_state import SERVING, Assignment, Concurrency, State
from parti._serving.callback_failures import CallbackFailures
from parti._serving.callbacks import AsyncOnAssigned, AsyncOnRevoked
from parti._serving.health_checks import HealthChecks
from parti._serving.intake import Intake, KeyCheck
from parti._serving.lanes import Runners, text_of
from parti._serving.lineage import Lineage, lineage_of
from parti._serving.load import Charges, QueuedTime
from parti._serving.memory import ArrivingMemory, MemoryOutbox, memory_from
from parti._serving.outbox import Outbox
from parti._serving.owned_partition import OwnedPartition
from parti._serving.partition_tasks import PartitionTask
from parti._serving.preparations import Ahead, AsyncPrepare, Preparations
from parti._values import Message, WorkerCounts, boottime_ms
from parti_common.tasks import start_task
from parti_proto import app_pb2

logger = logging.getLogger("parti.worker")


class Ownership:
    """The worker's state that survives a reconnect to the sidecar: its callbacks, and the partition
    assignments that are not yet released.
    """

    def __init__(
        self,
        *,
        on_assigned: AsyncOnAssigned | None,
        on_revoked: AsyncOnRevoked | None,
        prepare: AsyncPrepare | None = None,
        memory_format: str = "",
    ) -> None:
        self.prepare = prepare
        self.memory_format = memory_format
        self.on_assigned = on_assigned
        self.on_revoked = on_revoked
        self.partition_tasks: list[PartitionTask] = []
        self.check_key: KeyCheck | None = None
        self.describe: Callable[[Message], str] | None = None  # names a failed message in the log
        # Runs while attached.
        self.report_feeds: Callable[[Outbox], Coroutine[Any, Any, None]] | None = None
        self.unreleased: dict[int, Assignment] = {}  # the newest epoch of each partition
        self.tasks: set[asyncio.Task[None]] = set()
        self.callbacks = asyncio.Semaphore(limits.CALLBACKS_MAX)
        self.counts = WorkerCounts()
        self.callback_failures = CallbackFailures(self.counts)
        # The cluster's id and partition count, as last reported by the sidecar.
        self.cluster_id = ""
        self.runs_application_code = True  # false in the entity host
        self.partition_count = 0
        self.sidecar_drain_s = 0.0  # the sidecar's `drain_ms`; 0 if it has not reported it
        self.sidecar_silence_s = 0.0  # its `worker_silence_ms`, likewise
        self.sidecar_keeps_suspects = False  # as its latest lease has said
        self.charges = Charges()
        self.queued = QueuedTime()
        self.health = HealthChecks()

    def predecessor_of(self, lineage: Lineage) -> Assignment | None:
        """Return the newest unreleased epoch that held these keys; it awaits any older ones."""
        found = self.unreleased.get(lineage.partition)
        for ancestor in lineage.ancestors:
            if found is not None:
                break
            found = self.unreleased.get(ancestor.partition)
            while found is not None and found.epoch >= ancestor.epoch:
                found = found.predecessor
        return found

    async def wait_released(self, timeout_s: float) -> None:
        """Wait for the tasks of ending epochs, and cancel those that exceed the timeout."""
        if self.tasks:
            await asyncio.wait(self.tasks, timeout=timeout_s)
        for task in self.tasks:
            logger.error(
                "cancelling a callback or handler that still runs after its partition ended"
            )
            task.cancel()


async def _wait_for_predecessor(previous: Assignment, assignment: Assignment) -> None:
    """Wait until the previous epoch is released, and log a wait that takes long."""
    warning = asyncio.get_running_loop().call_later(
        limits.PREDECESSOR_WARNING_MS / 1000,
        logger.warning,
        "partition %d cannot start, because a handler or callback of epoch %d still runs",
        assignment.partition,
        previous.epoch,
    )
    try:
        await previous.wait_released()
    finally:
        warning.cancel()


class Assignments:
    """Applies the sidecar's assignments, revocations and deliveries during one attachment."""

    def __init__(
        self,
        ownership: Ownership,
        outbox: Outbox,
        runners: Runners,
        concurrency: Concurrency,
        credits_max: int,
        wake: Callable[[], None],
    ) -> None:
        self.preparations = Preparations(ownership.prepare, ownership.callback_failures, wake)
        self.memory_outbox = MemoryOutbox(wake)
        self.by_partition: dict[int, Assignment] = {}
        self.closing = False
        self._ownership = ownership
        self._outbox = outbox
        self._runners = runners
        self._concurrency: Concurrency = concurrency
        self.intake = Intake(self.by_partition, outbox, runners, concurrency, credits_max)

    def assign(self, order: app_pb2.Assign) -> None:
        """Start an epoch of a partition, once its previous epoch is released."""
        partition, epoch = order.partition, order.epoch
        if self.closing:
            self._outbox.release(partition, epoch)
            return
        lineage = lineage_of(order)
        self._ownership.partition_count = max(self._ownership.partition_count, lineage.partitions)
        predecessor = self._ownership.predecessor_of(lineage)
        current = self.by_partition.get(partition)
        if current is not None and current.epoch >= epoch:
            raise UnknownOutcome("an epoch was assigned twice", Reason.MALFORMED_FRAME)
        if current is not None:  # reassigned without a Revoke: the old epoch is over
            self._end(current, cut=True)
        assignment = Assignment(lineage, epoch, self._outbox)
        assignment.predecessor = predecessor
        self.by_partition[partition] = assignment
        self._ownership.unreleased[partition] = assignment
        if order.memory_follows:
            assignment.arriving = ArrivingMemory()
        if predecessor is None and not (self._ownership.on_assigned or self._ownership.prepare):
            self._accept(assignment)
            return
        ahead = self.preparations.claim(partition)
        assignment.starting = self._spawn(self._start(assignment, ahead))
        if ahead is not None:
            assignment.starting.add_done_callback(lambda _starting: ahead.cancel())

    def add_memory(self, piece: app_pb2.MemoryPiece) -> None:
        """Add a piece to the memory of an assignment, unless its epoch has ended."""
        assignment = self._find(piece.partition, piece.epoch)
        if assignment is not None and assignment.arriving is not None:
            assignment.arriving.add(piece)

    def revoke(self, partition: int, epoch: int) -> None:
        """Let the epoch's running handlers finish, then release it."""
        assignment = self._find(partition, epoch)
        if assignment is not None:
            self._end(assignment, cut=False)

    def cancel(self, partition: int, epoch: int) -> None:
        """Cancel the epoch's running handlers, then release it."""
        assignment = self._find(partition, epoch)
        if assignment is not None:
            self._end(assignment, cut=True)

    def cut_all(self) -> None:
        """Cut off all epochs, because the attachment has ended."""
        self.preparations.close()
        self.intake.expiry.cancel()
        for assignment in list(self.by_partition.values()):
            self._end(assignment, cut=True)

    def close(self) -> None:
        """Refuse new assignments; the sidecar revokes the existing ones."""
        self.closing = True

    def _find(self, partition: int, epoch: int) -> Assignment | None:
        assignment = self.by_partition.get(partition)
        return assignment if assignment is not None and assignment.epoch == epoch else None

    async def _start(self, assignment: Assignment, ahead: Ahead | None) -> None:
        if assignment.predecessor is not None:
            await _wait_for_predecessor(assignment.predecessor, assignment)
        load = functools.partial(self._load, assignment, ahead)
        if await self._call_back(load, assignment, "on_assigned"):
            self._accept(assignment)
        else:
            self._end(assignment, cut=False)

    async def _load(self, assignment: Assignment, ahead: Ahead | None) -> None:
        """Call `on_assigned`, once the result of `prepare` and the memory are there."""
        prepared = await self.preparations.result(assignment.partition, ahead)
        if assignment.cut:  # `prepare` has absorbed the cancellation
            raise asyncio.CancelledError
        memory = None if assignment.arriving is None else await assignment.arriving.whole()
        values = {"lineage": assignment.lineage, "memory": memory, "prepared": prepared}
        if self._ownership.on_assigned is not None:
            await self._ownership.on_assigned(assignment.partition, assignment.epoch, values)

    async def _unload(self, assignment: Assignment, on_revoked: AsyncOnRevoked) -> None:
        """Call `on_revoked`, and keep its result if this worker passes memory on."""
        is_graceful = functools.partial(self._is_graceful, assignment)
        result = await on_revoked(assignment.partition, assignment.epoch, is_graceful)
        if self._ownership.memory_format:
            assignment.memory = memory_from(result)

    async def _is_graceful(self, assignment: Assignment) -> bool:
        """Return whether the next owner waits for this epoch. Without a lease that is unknown, so
        wait for a renewal or the cut-off.
        """
        while not assignment.cut and boottime_ms() >= self._runners.lease_until_ms:
            await self._runners.prolonged.wait()
        return not assignment.cut

    def _accept(self, assignment: Assignment) -> None:
        assignment.assigned = True
        if not assignment.ending:
            assignment.enter(SERVING)
            self._outbox.start(assignment.partition, assignment.epoch)
            assignment.partition_tasks = tuple(
                self._spawn(
                    task.run_in(OwnedPartition(assignment, self._runners, self._concurrency))
                )
                for task in self._ownership.partition_tasks
            )

    def _end(self, assignment: Assignment, *, cut: bool) -> None:
        """End an epoch, cancelling its handlers if `cut`; release it once nothing runs."""
        was_ending = assignment.ending
        if cut and not assignment.cut:
            assignment.enter(State.CUT_OFF)
            assignment.end.cut_off()
            if assignment.starting is not None:
                assignment.starting.cancel()
            for lane in assignment.lanes.values():
                if lane.runner is not None:
                    lane.runner.cancel()
        if was_ending:
            self._runners.prolong(self._runners.lease_until_ms)  # wakes `_is_graceful`
            return
        if not cut:
            assignment.enter(State.DRAINING)
        assignment.end.begin()
        self._runners.end_pauses(assignment)
        self._runners.recheck_unleased()
        for task in assignment.partition_tasks:
            task.cancel()
        quiet = not (assignment.open_count or assignment.starting or assignment.end.tasks)
        if quiet and not assignment.partition_tasks and self._ownership.on_revoked is None:
            self._release(assignment)
        else:
            self._spawn(self._finish(assignment))

    async def _finish(self, assignment: Assignment) -> None:
        if assignment.starting is not None:
            await asyncio.wait({assignment.starting})
        if assignment.predecessor is not None:
            await assignment.predecessor.wait_released()
        if assignment.partition_tasks:
            await asyncio.wait(assignment.partition_tasks)
        await assignment.wait_idle()
        if assignment.end.tasks:
            await asyncio.wait(assignment.end.tasks)
        if assignment.assigned and self._ownership.on_revoked is not None:
            unload = functools.partial(self._unload, assignment, self._ownership.on_revoked)
            await self._call_back(unload, assignment, "on_revoked")
        self._release(assignment)

    def _release(self, assignment: Assignment) -> None:
        assert assignment.open_count == 0
        partition = assignment.partition
        memory, assignment.memory = assignment.memory, None
        if memory is None or assignment.cut:
            self._outbox.release(partition, assignment.epoch, assignment.error)
        else:
            self.memory_outbox.release(partition, assignment.epoch, memory)
        assignment.enter(State.RELEASED)
        assignment.predecessor = None
        for owned in (self.by_partition, self._ownership.unreleased):
            if owned.get(partition) is assignment:
                del owned[partition]
        if assignment.gone is not None:
            assignment.gone.set_result(None)

    async def _call_back(
        self, callback: Callable[[], Awaitable[None]], assignment: Assignment, name: str
    ) -> bool:
        """Run `on_assigned` or `on_revoked`; return False if it raised."""
        try:
            async with self._ownership.callbacks:
                with self._runners.callers.calling(assignment):
                    await callback()
        except (Exception, asyncio.CancelledError) as error:
            task = asyncio.current_task()
            if isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling():
                raise  # the worker cancelled it; this is not the callback's failure
            if not assignment.assigned:
                assignment.error = text_of(error)
            where = f"partition {assignment.partition}, epoch {assignment.epoch}"
            self._ownership.callback_failures.add(name, where, error)
            return False
        return True

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = start_task(work, name="parti-worker-assignment")
        self._ownership.tasks.add(task)
        task.add_done_callback(self._ownership.tasks.discard)
        task.add_done_callback(self._runners.crash.watch)
        return task
