"""The records of one partition that are read but not done, and the resulting position.

Only the first record of each lane is offered to the worker. A direct message therefore waits for
one record instead of a backlog, and a failing record delays only other records.

Invariant: every record up to `position` is done.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from parti._serving.handler import NotStartedError
from parti._serving.owned_partition import OwnedPartition
from parti.feeds import _limits as limits
from parti.feeds._feed import FeedMessage
from parti.feeds._reports import RecordCounts


@dataclass(slots=True)
class _Entry:
    position: str
    until: str  # the position once this record is done, including skipped records after it
    size_bytes: int
    lane: bytes | int | None
    done: bool = False


def _size_of(message: FeedMessage) -> int:
    """Return a record's size, with its headers: a Redis entry may hold all its data in them."""
    size = len(message.key) + len(message.payload)
    for name, value in message.headers.items():
        size += len(name) + len(value)
    return size


class Window:
    """Offers records to the worker in lane order, and advances the position as they finish.

    After `on_failure`, a record stays first in its lane until `offer` or `finish` is called.
    """

    def __init__(
        self,
        owned: OwnedPartition,
        records_max: int,
        counts: RecordCounts,
        on_advance: Callable[[], None],
        on_failure: Callable[[FeedMessage, BaseException], None],
    ) -> None:
        self.position = ""
        self.read_until = ""
        self.handled = ""  # the position of the last record whose handler returned
        self.closed = False
        self._owned = owned
        self._records_max = records_max
        self._counts = counts
        self._on_advance = on_advance
        self._on_failure = on_failure
        self._entries: deque[_Entry] = deque()
        self._undone: dict[int, _Entry] = {}  # the unfinished records, by message id
        self._lanes: dict[bytes | int | None, deque[FeedMessage]] = {}
        self._size_bytes = 0
        self._offered_count = 0
        self._room = asyncio.Event()
        self._quiet = asyncio.Event()

    @property
    def undone_count(self) -> int:
        return len(self._undone)

    @property
    def first_undone(self) -> str:
        """The position of the oldest record that is not done; empty if there is none."""
        return self._entries[0].position if self._entries else ""

    def holds(self, message_id: int) -> bool:
        return message_id in self._undone

    def done_ahead(self) -> list[str]:
        """Return the positions of records that are done while an older one in another lane is
        not.
        """
        return [entry.position for entry in self._entries if entry.done]

    def add(self, message: FeedMessage, position: str) -> bool:
        """Add the next record, and return whether there is room for another.

        `position` is the source's, which unlike that of the message may end in a proof.
        """
        lane = self._owned.lane_name(message)
        self.read_until = position
        entry = self._undone[message.id] = _Entry(position, position, _size_of(message), lane)
        self._entries.append(entry)
        self._size_bytes += entry.size_bytes
        if lane in self._lanes:
            self._lanes[lane].append(message)
        else:
            self._lanes[lane] = deque()
            self.offer(message)
        return len(self._entries) < self._records_max and self._size_bytes < limits.WINDOW_BYTES_MAX

    def add_done(self, position: str) -> None:
        """Add the next record as done, because a former owner has already handled it."""
        if self._entries:
            self._entries.append(_Entry(position, position, 0, None, done=True))
        self.pass_over(position)
        self._on_advance()

    def pass_over(self, position: str) -> None:
        """Skip to `position`, up to which there are no further records to run.

        This does not request a commit, or every heartbeat of an idle partition would cost one.
        """
        self.read_until = position
        if self._entries:
            self._entries[-1].until = position
        else:
            self.position = position

    async def wait_for_room(self) -> None:
        self._room.clear()
        await self._room.wait()

    def offer(self, message: FeedMessage) -> None:
        if not self.closed and self._owned.offer(message, self._ran):
            self._offered_count += 1

    def finish(self, message: FeedMessage) -> None:
        """Count a record as done, and offer the next one of its lane."""
        entry = self._undone.pop(message.id)
        entry.done = True
        self._size_bytes -= entry.size_bytes
        if behind := self._lanes[entry.lane]:
            self.offer(behind.popleft())
        else:
            del self._lanes[entry.lane]
        entries = self._entries
        while entries and entries[0].done:
            self.position = entries.popleft().until
        self._on_advance()
        if len(entries) < self._records_max and self._size_bytes < limits.WINDOW_BYTES_MAX:
            self._room.set()

    async def close(self) -> None:
        """Stop offering records, and wait for those already offered."""
        self.closed = True
        if self._offered_count:
            await self._quiet.wait()

    def _ran(self, message: FeedMessage, error: BaseException | None) -> None:
        self._offered_count -= 1
        if error is None:
            self._counts.finished += 1
            self.handled = message.position
            self.finish(message)
        elif not self.closed and not isinstance(error, NotStartedError):
            self._counts.add_failure(message, error)
            self._on_failure(message, error)
        if self.closed and not self._offered_count:
            self._quiet.set()
