"""Bounds the memory that slow peers can occupy, and the time for which they may stall.

Windows bound each stream, but not their sum. A connection registers here when it begins to hold
bytes, so the connections that keep up cost nothing.
"""

from typing import Protocol

from parti_gateway.limits import BUFFERED_BYTES_MAX, STALL_MS, UNCHECKED_BYTES_MAX


class Holder(Protocol):
    """A connection that may hold bytes."""

    def unsent_bytes(self) -> int:
        """Return the size of the socket's write buffer."""

    def held_bytes(self) -> int:
        """Return the size of the bytes that wait for something else, such as a window."""

    def cut(self, reason: str) -> None:
        """Reset the connection."""


class Buffers:
    """The connections that hold bytes, ordered by the time of their last progress."""

    def __init__(self) -> None:
        self.bytes_max = BUFFERED_BYTES_MAX
        self._holders: dict[Holder, tuple[int, int]] = {}  # (last progress, unsent bytes)
        self._unchecked_bytes = 0

    def watch(self, holder: Holder, now_ms: int) -> None:
        """Track a connection until it holds nothing."""
        self._holders.setdefault(holder, (now_ms, 0))

    def forget(self, holder: Holder) -> None:
        """Stop tracking a connection."""
        self._holders.pop(holder, None)

    def needs_check_after(self, size: int) -> bool:
        """Count the bytes that a link has delivered, and return whether `tick` must run now.

        Between two regular ticks, a fast machine can buffer as much again as the limit allows.
        """
        self._unchecked_bytes += size
        return self._unchecked_bytes > UNCHECKED_BYTES_MAX

    def tick(self, now_ms: int) -> None:
        """Cut the stalled connections, and then the slowest ones until the rest fit the limit."""
        self._unchecked_bytes = 0
        sizes = {}
        for holder, (since_ms, before) in list(self._holders.items()):
            unsent = holder.unsent_bytes()
            size = sizes[holder] = unsent + holder.held_bytes()
            if not size:
                self.forget(holder)
            elif unsent < before or (unsent and not before):
                self.forget(holder)
                self._holders[holder] = now_ms, unsent
            elif unsent and now_ms - since_ms >= STALL_MS:
                self.forget(holder)
                holder.cut("stalled")
            else:
                self._holders[holder] = since_ms, unsent
        total = sum(sizes.get(holder, 0) for holder in self._holders)
        while total > self.bytes_max and self._holders:
            slowest = next(iter(self._holders))
            total -= sizes.get(slowest, 0)
            self.forget(slowest)
            slowest.cut("memory")
