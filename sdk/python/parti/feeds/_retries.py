"""Rate-limited logging and back-off for the errors of a feed."""

import asyncio
import logging
import time

from parti._limits import ERROR_TEXT_CHARS_MAX
from parti._serving.lanes import text_of
from parti._transport.calls import Backoff
from parti.feeds import _limits as limits
from parti.feeds._source import SourceError

logger = logging.getLogger("parti.feeds")


def describe(error: BaseException) -> str:
    """Return an error as one bounded line, suitable for a log or a header."""
    text = " ".join(text_of(error).split())
    if isinstance(error, SourceError):
        text = text.removeprefix(f"{type(error).__name__}: ")
    return text.removesuffix(":")[:ERROR_TEXT_CHARS_MAX]


class FailureLog:
    """Logs the failures of one feed at a limited rate: in an outage all its partitions fail
    alike.
    """

    def __init__(self) -> None:
        self._log_after_s = 0.0

    def note(self, what: str, error: BaseException) -> None:
        if time.monotonic() >= self._log_after_s:
            self._log_after_s = time.monotonic() + limits.LOG_EVERY_S
            level = logging.ERROR if isinstance(error, SourceError) else logging.WARNING
            logger.log(level, "feed %s: %s", what, describe(error))

    async def pause(self, what: str, error: BaseException, backoff: Backoff) -> None:
        self.note(what, error)
        refused = isinstance(error, SourceError)
        await asyncio.sleep(limits.REFUSED_PAUSE_S if refused else backoff.next_s())
