"""What an answer of the application means: the table of statuses."""

from __future__ import annotations

from email.utils import mktime_tz, parsedate_tz
from enum import StrEnum

import msgspec

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.owner.delivery import ERROR_TEXT_MAX

ERROR_BYTES_MAX = 4 * ERROR_TEXT_MAX  # as UTF-8


class Verdict(StrEnum):
    """How a request ended. The words label a metric."""

    OK = "ok"
    BUSY = "busy"  # not executed: ask again
    FAILED = "failed"
    TOO_LARGE = "too_large"
    LOST = "lost"  # the connection broke, or a proxy in front of the application says so
    TIMED_OUT = "timed_out"


class Answer(msgspec.Struct, frozen=True):
    """With status 0 the application gave none, and `body` says what happened instead."""

    verdict: Verdict
    status: int
    body: bytes
    retry_after_ms: int = 0

    @property
    def text(self) -> str:
        """For people."""
        said = self.body[:ERROR_BYTES_MAX].decode(errors="replace").strip()
        if self.status:
            said = f"HTTP {self.status}: {said}" if said else f"HTTP {self.status}"
        return said[:ERROR_TEXT_MAX]

    @property
    def failure(self) -> Failure:
        """What the sender is told if this is the last answer and no success."""
        return Failure(*_FAILURES[self.verdict], self.text, self.retry_after_ms)


_VERDICTS = {
    **dict.fromkeys(range(200, 300), Verdict.OK),
    429: Verdict.BUSY,
    503: Verdict.BUSY,
    502: Verdict.LOST,
    504: Verdict.LOST,
}
_FAILURES = {
    Verdict.BUSY: (Reason.DEADLINE_EXCEEDED, Executed.NO),
    Verdict.FAILED: (Reason.HANDLER_FAILED, Executed.YES),
    Verdict.TOO_LARGE: (Reason.PAYLOAD_TOO_LARGE, Executed.YES),
    Verdict.LOST: (Reason.WORKER_LOST, Executed.UNKNOWN),
    Verdict.TIMED_OUT: (Reason.WORKER_LOST, Executed.UNKNOWN),
}
_RETRY_AFTER_S_MAX = 3_600  # no message has a longer deadline


def verdict_of(status: int) -> Verdict:
    return _VERDICTS.get(status, Verdict.FAILED)


def no_answer(verdict: Verdict, why: str) -> Answer:
    return Answer(verdict, 0, why.encode())


def retry_after_ms(header: bytes, now_unix_ms: int) -> int:
    """Read `Retry-After`, which is seconds or a date; 0 if it is neither."""
    text = header.decode("latin-1")
    try:
        date = parsedate_tz(text)
        seconds = float(text) if date is None else mktime_tz(date) - now_unix_ms / 1000
        return int(min(max(seconds, 0), _RETRY_AFTER_S_MAX) * 1000)
    except (ValueError, OverflowError):
        return 0
