"""Errors of the store: malformed data, exceeded size limits and compacted history."""


class MalformedKvError(ValueError):
    """A command, result or snapshot cannot be decoded. No part of it is applied."""


class TooLargeError(MalformedKvError):
    """A key, value or batch exceeds its size limit."""


class HistoryCompactedError(Exception):
    """Some of the changes after the requested revision are no longer in the history."""

    def __init__(self, asked: int, oldest: int) -> None:
        super().__init__(f"changes after revision {asked} are gone, {oldest} is the oldest kept")
        self.asked = asked
        self.oldest = oldest
