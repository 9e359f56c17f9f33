"""The record of a message at its owner.

A message for a locally owned partition uses one record for both roles (the subclass `Outgoing`) and
passes from the origin to the intake without a frame. Constructors set every field directly, because
they run once per message.
"""

from enum import Enum
from typing import TYPE_CHECKING, Final

from parti_shard.ids import Epoch, PartitionId

if TYPE_CHECKING:
    from parti_shard.messages.outboxes import InboundStream


class Passes(Enum):
    """Which waiting turns of its entity a call may pass; see `ordered_reads.py`."""

    NONE = 0  # It is a turn, or a read that waits in its key's queue.
    OTHER_SENDERS = 1  # It is a read in its method's queue, until its sender sends a turn.
    ALL = 2  # It is a read that a report has released, also for its later queues at this member.


PASSES_NONE: Final = Passes.NONE  # quicker to look up in the constructors


class Flow:
    """The state of a message that asked for a streamed reply."""

    __slots__ = ("cancelled", "delivery_id", "is_subscription", "produced", "relayed", "room_bytes")

    def __init__(self) -> None:
        self.relayed = False  # at the origin: a chunk was passed to the client
        self.is_subscription = False  # that chunk was empty, which is how a worker confirms one
        # At the owner, from the delivery to the worker on:
        self.delivery_id = 0
        self.room_bytes = 0  # what is left of the window
        self.produced = False  # the worker has sent a chunk
        self.cancelled = False


class Arrival:
    """A message at the owner. `stream` is None once it is answered."""

    __slots__ = (
        "deadline_ms",
        "epoch",
        "flow",
        "group",
        "half_time_ms",
        "headers",
        "id",
        "intake_timer",
        "key",
        "partition",
        "passes",
        "payload",
        "ping",
        "size_bytes",
        "stream",
        "waited_long",
    )

    def __init__(  # sets every field directly, for speed
        self,
        stream: InboundStream,
        item_id: int,
        partition: PartitionId,
        epoch: Epoch,
        key: bytes,
        payload: bytes,
        now_ms: int,
        timeout_ms: int,
    ) -> None:
        self.stream: InboundStream | None = stream
        self.id = item_id
        self.partition = partition
        self.epoch = epoch
        self.key = key
        self.group: object = key  # under which `HeldPartition.by_key` counts it
        self.passes: Passes = PASSES_NONE
        self.payload = payload
        self.headers = b""
        self.deadline_ms = now_ms + timeout_ms
        self.half_time_ms = now_ms + timeout_ms // 2  # midway from its arrival to its deadline
        self.waited_long = False  # it was passed on after `half_time_ms`
        self.ping = False
        self.flow: Flow | None = None
        self.size_bytes = len(payload) + len(key)
        self.intake_timer: dict[Arrival, None] | None = None

    def regroup(self, group: object) -> None:
        """Note that this message, which waits at the owner, has moved to another group."""
        self.group = group

    def sender(self) -> object:
        """Return the stream on which a waiting message has entered this sidecar."""
        return self.stream
