"""Decides when a link to another member counts as failing. No I/O; the time is an argument.

A link fails if it cannot be opened for longer than a normal restart takes. It also fails if its
streams open but keep breaking, as on a path that drops large packets, where every handshake
succeeds.
"""

from dataclasses import dataclass

UNREACHABLE_AFTER_MS = 5_000  # a normal restart stays below this
# A stream that has lasted this long works: it is twice the time in which a silent one is ended.
STABLE_AFTER_MS = 15_000
BREAKS_MIN = 3  # streams in a row that broke, each but the first before it was stable


@dataclass(slots=True)
class LinkHealth:
    """The recent failures of one link."""

    _down_since_ms: float | None = None
    _open_since_ms: float | None = None
    _breaks: int = 0
    _error: str = ""
    is_unreachable: bool = False  # attempts have failed for long, and none has succeeded since

    def opened(self, now_ms: float) -> None:
        """Record that the peer has accepted a stream."""
        if self._is_stable(now_ms):  # this side has replaced a working stream
            self._breaks = 0
        self._open_since_ms, self._down_since_ms, self.is_unreachable = now_ms, None, False

    def was_idle(self, idle_ms: float) -> None:
        """Record a time without attempts, during which the peer may have been reachable."""
        if idle_ms >= UNREACHABLE_AFTER_MS:
            self._down_since_ms = None

    def failed(self, now_ms: float, error: str) -> bool:
        """Record a failed attempt or a broken stream; return whether the link now begins to count
        as one that keeps breaking.
        """
        was_open, self._error = self._open_since_ms is not None, error
        if was_open:
            self._breaks = 1 if self._is_stable(now_ms) else self._breaks + 1
            self._open_since_ms = None
        if self._down_since_ms is None:
            self._down_since_ms = now_ms
        self.is_unreachable |= now_ms - self._down_since_ms >= UNREACHABLE_AFTER_MS
        return was_open and self._breaks == BREAKS_MIN

    def problem(self, now_ms: float) -> str:
        """Return how the link fails, with the last error, or "" if it does not."""
        if self.is_unreachable:
            return f"cannot be opened ({self._error})"
        if self._breaks >= BREAKS_MIN and not self._is_stable(now_ms):
            return f"keeps breaking ({self._error})"
        return ""

    def _is_stable(self, now_ms: float) -> bool:
        return self._open_since_ms is not None and now_ms - self._open_since_ms >= STABLE_AFTER_MS
