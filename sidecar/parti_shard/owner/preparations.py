"""Both sides of `prepare`: the owner waits for the target, and the target asks its worker.

Preparing grants nothing and proves nothing, so every failure only means that the move continues
without it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from parti_shard.ids import Epoch, LogIndex, MemberId, PartitionId
from parti_shard.messages.context import Core

CALLS_MAX = 64  # unanswered calls of one owner; further announced moves wait for them


@dataclass(frozen=True, slots=True, eq=False)
class PrepareCall:
    """An order to the driver: ask `target` to prepare for the move announced at `table_index`."""

    partition: PartitionId
    epoch: Epoch
    target: MemberId
    table_index: LogIndex


class PrepareCalls:
    """The owner's calls to the targets of its announced moves."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.running: dict[PartitionId, PrepareCall] = {}
        self._answered: dict[PartitionId, PrepareCall] = {}

    def is_prepared(self, partition: PartitionId) -> bool:
        """Return whether the call to the partition's present target has ended."""
        return self._is_current(self._answered.get(partition))

    def begin(self, partition: PartitionId) -> bool:
        """Call the partition's target, unless a call runs or there is no room; return if it did."""
        if len(self.running) >= CALLS_MAX or self._is_current(self.running.get(partition)):
            return False
        table = self._core.table
        epoch, target = table.epoch[partition], table.target[partition]
        self.running[partition] = PrepareCall(partition, epoch, target, table.applied_index)
        return True

    def ended(self, call: PrepareCall) -> None:
        """Record that a call was answered or has failed, unless it was withdrawn."""
        if self.running.get(call.partition) is call:
            self._answered[call.partition] = self.running.pop(call.partition)

    @property
    def is_empty(self) -> bool:
        """Whether no call runs and no answer is remembered."""
        return not (self.running or self._answered)

    def review(self) -> None:
        """Forget the calls for moves that are over or have another target."""
        for calls in (self.running, self._answered):
            for partition in [p for p, call in calls.items() if not self._is_current(call)]:
                del calls[partition]

    def _is_current(self, call: PrepareCall | None) -> bool:
        if call is None:
            return False
        table, partition = self._core.table, call.partition
        return (table.epoch[partition], table.target[partition]) == (call.epoch, call.target)


@dataclass(slots=True)
class _Preparation:
    """One partition that the worker was asked to prepare; `waiting` is None once it has."""

    table_index: int
    waiting: list[Callable[[], None]] | None = field(default_factory=list)

    def finish(self) -> None:
        waiting, self.waiting = self.waiting, None
        for done in waiting or ():
            done()


class Preparations:
    """The partitions that this member's worker prepares, and the orders that it has yet to get."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._asked: dict[PartitionId, _Preparation] = {}
        # True: prepare the partition. False: drop what was prepared for it.
        self.orders: dict[PartitionId, bool] = {}

    def ask(self, partition: PartitionId, table_index: int, done: Callable[[], None]) -> None:
        """Order the worker to prepare, and call `done` when it has, or when the move is off."""
        known = self._asked.get(partition)
        if known is None:
            known = self._asked[partition] = _Preparation(table_index)
            self.orders[partition] = True
        known.table_index = max(known.table_index, table_index)
        if known.waiting is None:
            done()
        else:
            known.waiting.append(done)

    def prepared(self, partitions: Sequence[int]) -> None:
        """Record the worker's report that it has finished preparing these partitions."""
        for partition in partitions:
            known = self._asked.get(PartitionId(partition))
            if known is not None:
                known.finish()

    def running(self) -> list[PartitionId]:
        """Return the partitions whose order was sent, and which the worker has not yet prepared."""
        unfinished = (each for each, known in self._asked.items() if known.waiting is not None)
        return [partition for partition in unfinished if partition not in self.orders]

    def assigned(self, partition: PartitionId) -> None:
        """End the preparation of a partition whose assignment is being sent."""
        self.orders.pop(partition, None)
        known = self._asked.pop(partition, None)
        if known is not None:
            known.finish()

    @property
    def is_empty(self) -> bool:
        """Whether nothing is prepared or ordered."""
        return not (self._asked or self.orders)

    def review(self) -> None:
        """Order the worker to drop what it prepared for moves that no longer lead here."""
        table, me = self._core.table, self._core.me
        for partition, known in list(self._asked.items()):
            if table.applied_index < known.table_index:
                continue  # this member has not applied the announcement yet
            if me not in (table.target[partition], table.owner[partition]):
                del self._asked[partition]
                self.orders[partition] = False
                known.finish()

    def worker_gone(self) -> None:
        """End all preparations, which were lost with the worker."""
        asked, self._asked = self._asked, {}
        self.orders.clear()
        for known in asked.values():
            known.finish()
