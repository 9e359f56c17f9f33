"""Keeps the partitions that may have killed this member's worker from killing other workers.

The suspects of a death (`evidence.py`) stay here, and the leader gives this member nothing else.
The next worker starts them one at a time, the likeliest first. If it dies too, only those that it
had begun remain suspect, so their number falls. The only suspect of a repeated death is *confined*:
it stays without a time limit, and its messages fail while no worker serves it.

Background work, such as a feed or an item, leaves no evidence. If the worker has such work, or if
nothing else explains its death, each young partition that came from another death is suspect.
Feeds and entities count their own attempts, and report when they retry what a death interrupted.
That is evidence of a repeated death, however long they have postponed the retry.

An application with a grace period prefers to keep its partitions. So if its worker returns in time,
the leader does not learn of the suspects of a first death.

None of this affects G1: it only delays releases and assignments.
"""

from collections import deque
from dataclasses import dataclass, replace
from typing import Final

from parti_shard.ids import PartitionId
from parti_shard.levels import SUSPECTS_LEVEL
from parti_shard.messages.context import Core
from parti_shard.owner.attached_worker import Worker
from parti_shard.owner.departure import Departure, Liveness
from parti_shard.owner.evidence import Evidence
from parti_shard.owner.gate import Gate
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.protocol.suspects import Activity, Suspect
from parti_shard.state_machine.commands import Cause

# Most first deaths have no suspect as their cause. So the pauses between the starts that follow
# one are short: together a fifth of `suspect_ms`, and each at most a fortieth.
_FIRST_PAUSES_DIVISOR: Final = 5
_FIRST_PAUSE_DIVISOR: Final = 40
_AFTER_A_DEATH: Final = (Cause.NO_WORKER, Cause.WORKER_REPLACED)


@dataclass(slots=True)
class _Record:
    activity: Activity
    since_ms: int
    follows_a_death: bool  # it came here because a worker was lost
    deaths: int = 0
    is_confined: bool = False

    @property
    def is_repeated(self) -> bool:
        return self.deaths > 1 or self.activity is Activity.RETRYING


class Suspects:
    """The suspects of one member, in the order in which the next worker starts them."""

    def __init__(self, core: Core, gate: Gate) -> None:
        self._core = core
        self._gate = gate
        self.known: dict[PartitionId, _Record] = {}
        self.evidence = Evidence(core.limits.suspect_ms)
        self._untried: deque[PartitionId] = deque()  # by the attached worker
        self._on_trial: HeldPartition | None = None  # the one that it was given last
        self._pause_ms = 0  # from the start of one suspect until the next is assigned
        self.is_reported = True  # False after a first death, until a grace period has run out
        self._wait_until_ms = 0  # when the suspects that no worker has got stop waiting

    # -- deaths

    def worker_lost(
        self, worker: Worker, departure: Departure, preparing: list[PartitionId], now_ms: int
    ) -> None:
        """Choose the suspects of a worker's death or silence."""
        unanswered = worker.delivered.items()
        called = {item.partition: None for n, item in unanswered if n not in departure.unread}
        if departure.liveness is not Liveness.STOPPED:  # messages kept arriving after the cause
            called = {p: None for p in called if p in self.known or self._follows_a_death(p)}
        found = self.evidence.at_death(worker, called, preparing, now_ms)
        self._blame(worker, found, now_ms, has_hidden_work=worker.has_background_work)
        is_repeated = any(record.is_repeated for record in self.known.values())
        self.is_reported = is_repeated or not self._core.limits.worker_grace_ms

    def application_lost(self, worker: Worker, preparing: list[PartitionId], now_ms: int) -> None:
        """Choose the suspects for a worker that has reported all work that broke off."""
        found = self.evidence.at_death(worker, (), preparing, now_ms)
        self._blame(worker, found, now_ms, has_hidden_work=False)

    def _blame(
        self,
        worker: Worker,
        found: dict[PartitionId, Activity],
        now_ms: int,
        *,
        has_hidden_work: bool,
    ) -> None:
        if self._core.table.level < SUSPECTS_LEVEL:
            return
        found = {
            p: how for p, how in found.items() if how is Activity.PREPARING or self._is_mine(p)
        }
        retrying = {p for p, how in found.items() if how is Activity.RETRYING}
        if (has_hidden_work and not retrying) or not found:
            for partition, holding in worker.held.items():
                is_young = self.evidence.is_young(worker, holding, now_ms)
                if is_young and self._follows_a_death(partition):
                    found.setdefault(partition, Activity.RUNNING)

        def likeliest_first(partition: PartitionId) -> tuple[int, int]:
            holding = worker.held.get(partition)
            return found[partition], 0 if holding is None else -holding.started_ms

        repeated = [p for p in found if p in self.known or p in retrying]
        blamed = sorted(repeated or found, key=likeliest_first)
        records = {p: self._count_death(p, found[p], now_ms) for p in blamed}
        self.clear()
        self.known = records
        self._begin_wait(now_ms)
        if len(blamed) == 1 and records[blamed[0]].is_repeated:
            self._confine(blamed[0], now_ms)

    def _count_death(self, partition: PartitionId, activity: Activity, now_ms: int) -> _Record:
        is_mine = self._is_mine(partition)
        first = _Record(activity, now_ms, is_mine and self._follows_a_death(partition))
        record = self.known.get(partition, first)
        self._core.note(partition, now_ms, f"suspect of a worker's death: {activity.name.lower()}")
        return replace(record, activity=activity, deaths=record.deaths + 1, is_confined=False)

    def _is_mine(self, partition: PartitionId) -> bool:
        return partition < self._core.table.partitions and self._gate.mine(partition)

    def _follows_a_death(self, partition: PartitionId) -> bool:
        if (record := self.known.get(partition)) is not None:
            return record.follows_a_death  # its latest grant was only for the next worker
        return self._core.table.last_cause(partition) in _AFTER_A_DEATH

    def _begin_wait(self, now_ms: int) -> None:
        limits, pauses = self._core.limits, max(1, len(self.known) - 1)
        self._wait_until_ms = now_ms + max(limits.suspect_wait_ms, limits.worker_grace_ms)
        if all(record.deaths == 1 for record in self.known.values()):
            pauses = max(pauses * _FIRST_PAUSES_DIVISOR, _FIRST_PAUSE_DIVISOR)
        self._pause_ms = limits.suspect_ms // pauses

    def _confine(self, partition: PartitionId, now_ms: int) -> None:
        self.known[partition].is_confined = True
        (suspect,) = self.report(now_ms)
        self._gate.confined[partition] = (
            f"partition {partition} is confined to member {self._core.me:016x}, because "
            f"{suspect.cause}. It is tried again when that worker restarts, after a release, or "
            "after `parti move`"
        )

    # -- the next worker

    def worker_attached(self) -> None:
        """Begin to try the suspects with a new worker."""
        self.evidence = Evidence(self._core.limits.suspect_ms)
        self._untried, self._on_trial = deque(self.known), None

    def take_turn(self, holding: HeldPartition, now_ms: int) -> bool:
        """Return whether a partition may be assigned now, and count on that if so."""
        if holding.partition not in self.known or now_ms >= self._wait_until_ms:
            return True
        untried, last = self._untried, self._on_trial
        if last is not None and last.stage is Stage.ASSIGNED:
            return False
        is_running = last is not None and last.stage is Stage.STARTED
        if last is not None and is_running and now_ms < last.started_ms + self._pause_ms:
            return False
        while untried and untried[0] not in self.known:
            untried.popleft()
        if untried and untried[0] != holding.partition:
            return False
        if untried:
            untried.popleft()
        self._on_trial = holding
        return True

    # -- the end of a suspicion

    def tick(self, worker: Worker | None, now_ms: int) -> None:
        """Clear the suspects that have been served, or have waited, for long enough."""
        held = {} if worker is None else worker.held
        has_worker = worker is not None and not worker.closing
        for partition, record in list(self.known.items()):
            holding = held.get(partition)
            if worker is not None and holding is not None and holding.stage is Stage.STARTED:
                is_over = not self.evidence.is_young(worker, holding, now_ms)
            else:
                may_wait = record.is_confined or (has_worker and self._is_mine(partition))
                is_over = now_ms >= self._wait_until_ms and not may_wait
            if is_over:
                self.forget(partition)

    def review(self, partition: PartitionId) -> None:
        """Forget a suspect that is neither here nor on its way here."""
        if not self._gate.mine(partition) and self._core.table.target[partition] != self._core.me:
            self.forget(partition)

    def granted(self, partition: PartitionId, now_ms: int) -> None:
        """Extend a suspicion to a partition that has just been split from a suspect."""
        table = self._core.table
        if table.splits.born.get(partition) != table.epoch[partition]:
            return
        parent = table.splits.ancestors(partition)[0].partition
        if (record := self.known.get(parent)) is not None:
            record.is_confined = False  # only one of the parts is the cause
            self._gate.confined.clear()
            self.known[partition] = replace(record)
            self._untried.append(partition)
            self._begin_wait(now_ms)

    def forget(self, partition: PartitionId) -> None:
        """End the suspicion of a partition, if there is one."""
        self.known.pop(partition, None)
        self._gate.confined.pop(partition, None)

    def clear(self) -> None:
        """End all suspicions."""
        self.known, self.is_reported = {}, True
        self._gate.confined.clear()

    def report(self, now_ms: int) -> tuple[Suspect, ...]:
        """Return the suspects for a renewal or the status."""
        return tuple(
            Suspect(partition, each.activity, each.deaths, now_ms - each.since_ms, each.is_confined)
            for partition, each in self.known.items()
            if self.is_reported
        )
