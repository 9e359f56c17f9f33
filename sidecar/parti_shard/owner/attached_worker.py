"""One attachment of an application process: what it holds and what waits to be told to it."""

from __future__ import annotations

from parti_shard.errors import Reason
from parti_shard.ids import Epoch, PartitionId, WorkerId
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.batches import WorkerOutput
from parti_shard.messages.outboxes import WORKER, Destination
from parti_shard.owner.held_partition import Holding, Stage


class Worker:
    """`held`: epochs handed to it. `delivered`: what it has not answered; each costs a credit.

    An entry of `delivered` whose `stream` is None was given up here (its epoch was cut off); it
    keeps its credit until the worker answers, since it may still run there.
    """

    __slots__ = (
        "assign",
        "cancel",
        "closed",
        "closed_reason",
        "closing",
        "credits",
        "cut",
        "delivered",
        "destination",
        "held",
        "id",
        "last_delivery",
        "lease_told_ms",
        "name",
        "partition_credits",
        "revoke",
        "revoking",
    )

    def __init__(self, worker: WorkerId, name: str, credits_: int, partition_credits: int) -> None:
        self.id = worker
        self.name = name
        self.credits = credits_
        self.partition_credits = partition_credits
        self.destination = Destination(WORKER, worker)
        self.held: dict[PartitionId, Holding] = {}
        self.delivered: dict[int, Arrival] = {}
        self.last_delivery = 0
        self.lease_told_ms = 0
        self.assign: dict[PartitionId, Epoch] = {}  # not taken by the writer yet
        self.cancel: list[tuple[int, int]] = []
        self.cut: set[tuple[int, int]] = set()  # cancelled epochs of which messages may still run
        self.revoke: dict[PartitionId, Epoch] = {}  # not taken by the writer yet
        self.revoking: dict[PartitionId, Holding] = {}  # until it has finished, or its time is up
        self.closing = False
        self.closed = ""
        self.closed_reason = Reason.OK

    def let_go(self, reason: Reason, text: str) -> None:
        """It is told so with its last frame."""
        self.closed_reason, self.closed = reason, text

    def assign_epoch(self, holding: Holding) -> None:
        self.assign[holding.partition] = holding.epoch
        self.held[holding.partition] = holding
        holding.move_to(Stage.ASSIGNED)

    def loading(self) -> list[PartitionId]:
        """The partitions that it was told to take and has not started."""
        return [
            partition
            for partition, holding in self.held.items()
            if holding.stage is Stage.ASSIGNED and partition not in self.assign
        ]

    def take_back(self, holding: Holding) -> bool:
        """Take back an assignment that it has not been told; says whether that was so."""
        if self.assign.pop(holding.partition, None) is None:
            return False
        del self.held[holding.partition]
        holding.move_to(Stage.GRANTED)
        return True

    def forget(self, holding: Holding) -> None:
        """It does not hold this epoch any more."""
        del self.held[holding.partition]
        self.revoke.pop(holding.partition, None)
        self.revoking.pop(holding.partition, None)

    def take_orders(self, out: WorkerOutput, live_until_ms: int, items_max: int) -> bool:
        """Everything but deliveries, into a frame. Says whether there is anything."""
        if live_until_ms != self.lease_told_ms:
            out.lease_until_ms = self.lease_told_ms = live_until_ms
        for partition in list(self.assign)[:items_max]:
            out.assign.append((partition, self.assign.pop(partition)))
        out.cancel, self.cancel = self.cancel, []
        out.closed, out.closed_reason = self.closed, self.closed_reason
        self.let_go(Reason.OK, "")
        return bool(out.lease_until_ms or out.assign or out.cancel or out.closed)
