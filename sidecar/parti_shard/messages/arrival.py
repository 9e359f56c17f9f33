"""The record of a message at its owner.

A message for a locally owned partition uses one record for both roles (the subclass `Outgoing`) and
passes from the origin to the intake without a frame. Constructors set every field directly, because
they run once per message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from parti_shard.ids import Epoch, PartitionId

if TYPE_CHECKING:
    from parti_shard.messages.outboxes import InboundStream


class Arrival:
    """A message at the owner. `stream` is None once it is answered."""

    __slots__ = (
        "deadline_ms",
        "epoch",
        "headers",
        "id",
        "intake_timer",
        "key",
        "partition",
        "payload",
        "ping",
        "size_bytes",
        "stream",
    )

    def __init__(
        self,
        stream: InboundStream,
        item_id: int,
        partition: PartitionId,
        epoch: Epoch,
        key: bytes,
        payload: bytes,
        deadline_ms: int,
    ) -> None:
        self.stream: InboundStream | None = stream
        self.id = item_id
        self.partition = partition
        self.epoch = epoch
        self.key = key
        self.payload = payload
        self.headers = b""
        self.deadline_ms = deadline_ms
        self.ping = False
        self.size_bytes = len(payload) + len(key)
        self.intake_timer: dict[Arrival, None] | None = None
