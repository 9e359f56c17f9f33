"""Debounce bursts of events, with an upper bound on the delay."""


class Coalescing:
    """Becomes due `quiet_ms` after the last event, or `longest_ms` after the first if earlier."""

    __slots__ = ("_first_ms", "_last_ms")

    def __init__(self) -> None:
        self._first_ms: int | None = None
        self._last_ms = 0

    def note(self, now_ms: int) -> None:
        if self._first_ms is None:
            self._first_ms = now_ms
        self._last_ms = now_ms

    def clear(self) -> None:
        self._first_ms = None

    def due_ms(self, quiet_ms: int, longest_ms: int) -> int | None:
        if self._first_ms is None:
            return None
        return min(self._last_ms + quiet_ms, self._first_ms + longest_ms)
