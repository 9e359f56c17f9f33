"""The record that stands for a message at its origin, and where such a message may be.

It adds to `Arrival` what the origin needs; its constructor sets every field by hand, for it runs
once per message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from parti_shard.messages.arrival import Arrival

if TYPE_CHECKING:
    from parti_shard.origin.client_stream import ClientStream
    from parti_shard.origin.lanes import Lane

# Where a message of the origin is.
PARKED: Final = 0  # in the parking of its lane
QUEUED: Final = 1  # in the queue of its lane's link, not taken by the writer: not executed
SENT: Final = 2  # taken, unanswered: may have been executed
WAITING: Final = 4  # with its client, which has no room for more answers
DONE: Final = 3  # its client has an outcome (or is gone); if it was sent, it is still counted


class Outgoing(Arrival):
    """A message at its origin. `seq` rises over all messages of this router: the order of G4."""

    __slots__ = (
        "client",
        "client_id",
        "idempotent",
        "lane",
        "parked_ms",
        "seq",
        "state",
        "timer",
        "uncertain",
    )

    def __init__(  # noqa: PLR0913, PLR0917 - every field at once, see module
        self,
        client: ClientStream,
        client_id: int,
        lane: Lane,
        seq: int,
        key: bytes,
        payload: bytes,
        headers: bytes,
        deadline_ms: int,
        timer: dict[Outgoing, None],
    ) -> None:
        self.client = client
        self.client_id = client_id
        self.lane = lane
        self.seq = seq
        self.parked_ms = 0  # parked: since when; else how long it was, negative
        self.idempotent = False
        self.uncertain = False  # an earlier attempt may have run
        self.state = QUEUED
        self.timer = timer
        self.stream = None
        self.id = 0
        self.partition = lane.partition
        self.epoch = lane.epoch
        self.key = key
        self.payload = payload
        self.headers = headers
        self.deadline_ms = deadline_ms
        self.ping = False
        self.size_bytes = len(payload) + len(key) + len(headers)
        self.intake_timer = None

    def for_another_attempt(self) -> Outgoing:
        """A new record in place of this one, which a worker of this process may still hold."""
        parts = self.key, self.payload, self.headers  # `copy` cannot make a compiled class
        again = Outgoing(
            self.client, self.client_id, self.lane, self.seq, *parts, self.deadline_ms, self.timer
        )
        again.id, again.epoch, again.state = self.id, self.epoch, self.state
        again.parked_ms, again.idempotent, again.ping = self.parked_ms, self.idempotent, self.ping
        again.uncertain = True
        del self.timer[self]
        again.timer[again] = None
        again.client.in_flight[again.client_id] = again
        self.state = DONE
        return again
