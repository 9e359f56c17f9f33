"""The records of one partition that are read and not done, and the position that follows from them.

Of each lane only the first record is offered to the worker. So a direct message waits for one
record, not for a backlog, and a record that fails holds up records only.

Invariant: every record up to `position` is done.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from parti._serving.handler import NotStartedError
from parti._serving.owned_partition import OwnedPartition
from parti.feeds import _limits as limits
from parti.feeds._feed import FeedMessage


@dataclass(slots=True)
class _Entry:
    position: str
    until: str  # what was passed over behind it counts when it is done
    size_bytes: int
    lane: bytes | int | None
    done: bool = False


def _size_of(message: FeedMessage) -> int:
    """Headers count too: an entry of Redis may have all its data in them."""
    size = len(message.key) + len(message.payload)
    for name, value in message.headers.items():
        size += len(name) + len(value)
    return size


class Window:
    """After `on_failure` a record stays first in its lane, until `offer` or `finish`."""

    def __init__(
        self,
        tenure: OwnedPartition,
        records_max: int,
        on_advance: Callable[[], None],
        on_failure: Callable[[FeedMessage, BaseException], None],
    ) -> None:
        self.position = ""
        self.read_until = ""
        self.handled = ""  # the last record for which the handler has returned
        self.closed = False
        self._tenure = tenure
        self._records_max = records_max
        self._on_advance = on_advance
        self._on_failure = on_failure
        self._entries: deque[_Entry] = deque()
        self._undone: dict[int, _Entry] = {}  # by the id of the message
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
        """The position of the record that holds up `position`; empty if there is none."""
        return self._entries[0].position if self._entries else ""

    def holds(self, message_id: int) -> bool:
        return message_id in self._undone

    def done_ahead(self) -> list[str]:
        """The positions of records that have overtaken one of another lane."""
        return [entry.position for entry in self._entries if entry.done]

    def add(self, message: FeedMessage) -> bool:
        """Take the next record; False if there is no room for another one."""
        lane = self._tenure.lane_name(message)
        position = self.read_until = message.position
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
        """Take the next record, which a former owner has handled."""
        if self._entries:
            self._entries.append(_Entry(position, position, 0, None, done=True))
        self.pass_over(position)
        self._on_advance()

    def pass_over(self, position: str) -> None:
        """Up to this position there is nothing more to do.

        That asks for no commit of its own: each heartbeat of an idle partition would cost one.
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
        if not self.closed and self._tenure.offer(message, self._ran):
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
        """Offer nothing more, and wait for what was offered."""
        self.closed = True
        if self._offered_count:
            await self._quiet.wait()

    def _ran(self, message: FeedMessage, error: BaseException | None) -> None:
        self._offered_count -= 1
        if error is None:
            self.handled = message.position
            self.finish(message)
        elif not self.closed and not isinstance(error, NotStartedError):
            self._on_failure(message, error)
        if self.closed and not self._offered_count:
            self._quiet.set()
