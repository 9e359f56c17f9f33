"""State of the origin: one lane per partition, one link per owner.

Invariants of a lane: all its unsettled messages (queued or sent, also those given up whose result
is still out) were sent under one epoch over one link; every unsettled one that was not put back is
older than every parked one. `link` is the way for new messages and is None as soon as anything
keeps them from being sent at once, so that the hot path tests one field.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from parti_shard.ids import (
    NO_EPOCH,
    NO_SESSION,
    Epoch,
    LogIndex,
    MemberId,
    PartitionId,
    SessionId,
    StreamId,
)
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.outboxes import CLIENT, PEER, Destination, ResultOutbox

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


class ClientStream:
    """`in_flight` has the messages without an outcome; of them, `waiting` those not let go yet."""

    __slots__ = (
        "answer_bytes",
        "destination",
        "in_flight",
        "in_flight_bytes",
        "outbox",
        "waiting",
        "window",
    )

    def __init__(self, stream: StreamId, window: int) -> None:
        self.destination = Destination(CLIENT, stream)
        self.in_flight: dict[int, Outgoing] = {}
        self.in_flight_bytes = 0
        self.outbox = ResultOutbox()
        self.waiting: deque[Outgoing] = deque()
        self.window = window  # messages on their way, until the size of an answer is known
        self.answer_bytes = 0  # about the size of those that were taken lately; 0: not known

    def answers_taken(self, count: int, size_bytes: int) -> None:
        """Learn how large they are; larger ones are remembered for a while."""
        self.answer_bytes = max(size_bytes // count, self.answer_bytes * 7 // 8, 1)


class OwnerLink:
    """An open stream to one owner, or the way to the own intake. `unanswered` goes by id."""

    __slots__ = (
        "destination",
        "last_id",
        "member",
        "queue",
        "restarts",
        "session",
        "unanswered",
    )

    def __init__(self, member: MemberId) -> None:
        self.member = member
        self.destination = Destination(PEER, member)
        self.session: SessionId | None = None  # the owner's, as last looked at in the table
        self.queue: deque[Outgoing] = deque()
        self.unanswered: dict[int, Outgoing] = {}
        self.last_id = 0
        self.restarts: set[Outgoing] = set()  # queued ones that try a refused epoch once more

    def forget_unqueued(self) -> None:
        """Drop those that were given up or parked again."""
        self.queue = deque(message for message in self.queue if message.state == QUEUED)
        self.restarts.intersection_update(self.queue)


class Lane:
    """The messages of one partition at this origin."""

    __slots__ = (
        "epoch",
        "held",
        "hold_index",
        "hold_until_ms",
        "link",
        "modulus",
        "parked",
        "parked_bytes",
        "partition",
        "probing",
        "session",
        "unsettled",
        "via",
        "window",
    )

    def __init__(self, partition: PartitionId, window: int, modulus: int) -> None:
        self.partition = partition
        self.modulus = modulus  # by which its oldest messages were sorted in; see `dividing.py`
        self.link: OwnerLink | None = None
        self.window = window
        self.unsettled = 0
        # Of the unsettled messages, or of the last ones.
        self.epoch: Epoch = NO_EPOCH
        self.session: SessionId = NO_SESSION
        self.via: OwnerLink | None = None
        self.parked: deque[Outgoing] = deque()
        self.parked_bytes = 0
        # After a refusal: nothing is sent until all is settled and this index or time is reached.
        self.held = False
        self.hold_index = LogIndex(0)
        self.hold_until_ms = 0
        # One message tries the refused epoch again; the others wait for its result, or until
        # `hold_until_ms`: a refusal would have come by then.
        self.probing = False
