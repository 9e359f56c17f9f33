"""The owner's state for one partition: its granted epoch and the messages waiting at the gate.

The stages of an epoch, omitting the direct transitions to OVER:

    NONE -> GRANTED -> ASSIGNED -> STARTED -> REVOKING -> OVER
                          |           |
                          +-> LOST <--+   the worker went away; OVER when the next one comes

`TRANSITIONS` lists all transitions; any other is a bug and terminates the process. An
epoch that is OVER is never admitted under again here, even if the table still shows it. An epoch
that has been handed to one worker is never handed to another, since the old process may be alive.

A worker may release an epoch without starting it. The partition gets a new epoch, which stays
GRANTED during a backoff before it is assigned again, because every epoch costs a log entry.
"""

from collections import deque
from enum import IntEnum
from typing import Final

from parti_shard.ids import NO_EPOCH, Epoch, PartitionId
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.fair_queue import FairQueue
from parti_shard.messages.shedding import Cutoff


class Stage(IntEnum):
    """The stage of an epoch at its owner; `TRANSITIONS` lists the allowed changes."""

    NONE = 0
    GRANTED = 1
    ASSIGNED = 2
    STARTED = 3
    REVOKING = 4
    LOST = 5
    OVER = 6


TRANSITIONS: Final = {
    Stage.NONE: {Stage.GRANTED},
    Stage.GRANTED: {Stage.ASSIGNED, Stage.OVER},
    # Back to GRANTED: the assignment was withdrawn before it was sent.
    Stage.ASSIGNED: {Stage.GRANTED, Stage.STARTED, Stage.REVOKING, Stage.LOST, Stage.OVER},
    Stage.STARTED: {Stage.REVOKING, Stage.LOST, Stage.OVER},
    Stage.REVOKING: {Stage.OVER},
    Stage.LOST: {Stage.OVER},
    # From OVER, GRANTED begins the next epoch, and OVER reports the release once more.
    Stage.OVER: {Stage.GRANTED, Stage.OVER},
}
WITH_WORKER: Final = frozenset({Stage.ASSIGNED, Stage.STARTED, Stage.REVOKING})


class HeldPartition:
    """One partition at the owner. `accepts` is the epoch whose messages may wait here, or 0."""

    __slots__ = (
        "accepts",
        "backoff_ms",
        "backoff_until_ms",
        "by_key",
        "cutoff",
        "epoch",
        "in_worker",
        "interruptible",
        "load",
        "partition",
        "paused",
        "queue",
        "ready",
        "revoke_by_ms",
        "stage",
        "started_ms",
        "succeeded_ms",
    )

    def __init__(self, partition: PartitionId) -> None:
        self.partition = partition
        self.stage = Stage.NONE
        self.epoch = NO_EPOCH
        self.accepts = NO_EPOCH
        self.queue: deque[Arrival] = deque()
        # With key order: the messages of busy keys, which have left `queue` to let others pass.
        self.by_key: FairQueue[Arrival] | None = None
        self.cutoff = Cutoff()
        # True while the partition is queued among those with messages to deliver.
        self.ready = False
        self.paused = False  # True while an announced move waits for the running calls to end.
        self.in_worker = 0  # The number of messages delivered in this epoch and not yet answered.
        self.interruptible: set[int] = set()  # the delivery ids of those that a move ignores
        self.revoke_by_ms = 0
        self.backoff_ms = 0  # the last backoff after a failed start; 0 after a successful one
        self.backoff_until_ms = 0
        self.load = 0  # The number of messages admitted since the last load report.
        self.started_ms = 0  # since when its latest worker has served it
        self.succeeded_ms = 0  # when the worker last answered a call of this epoch without an error

    def begin(self, epoch: Epoch) -> None:
        assert epoch > self.epoch, "epochs rise"
        self.epoch = epoch
        self.in_worker = self.succeeded_ms = 0
        self.interruptible.clear()
        self.move_to(Stage.GRANTED)

    def waiting(self) -> int:
        """Return the number of messages that wait at the gate."""
        return len(self.queue) + (0 if self.by_key is None else self.by_key.count)

    def join_keys(self) -> None:
        """Return the messages of busy keys to the front of `queue`, so that it holds all."""
        if self.by_key is not None and self.by_key.count:
            self.queue.extendleft(reversed(self.by_key.take_all()))

    def running_calls(self) -> int:
        """Return the number of delivered messages that an announced move waits for."""
        return self.in_worker - len(self.interruptible)

    def move_to(self, stage: Stage) -> None:
        assert stage in TRANSITIONS[self.stage], f"{self.stage.name} to {stage.name}"
        self.stage = stage
        open_to_messages = stage in (Stage.ASSIGNED, Stage.STARTED)
        self.accepts = self.epoch if open_to_messages else NO_EPOCH
