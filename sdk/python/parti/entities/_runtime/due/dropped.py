"""Logs the reminders and tells that an `EntityError` has ended, because no caller sees it."""

from __future__ import annotations

import asyncio
import contextvars
from collections import Counter

from parti._limits import ERROR_TEXT_CHARS_MAX
from parti._serving.lanes import text_of
from parti.entities import _limits as limits
from parti.entities._model.answers import EncodedError, EntityError
from parti.entities._runtime.common import logger
from parti_common.text.escapes import visible


class DroppedLog:
    """Logs each, up to `DROPPED_LOGGED_MAX` per method and interval, and then their number."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._timer: asyncio.TimerHandle | None = None

    def add(self, title: str, key: str, error: EntityError) -> None:
        if self._timer is None:
            later = asyncio.get_running_loop().call_later
            self._timer = later(limits.LOG_EVERY_S, self.summarize, context=contextvars.Context())
        self._counts[title] += 1
        if self._counts[title] <= limits.DROPPED_LOGGED_MAX:
            text = "the reminder or tell %s of %r failed and is dropped: %s"
            said = str(error) if isinstance(error, EncodedError) else text_of(error)
            logger.warning(text, title, key, visible(said[:ERROR_TEXT_CHARS_MAX]))

    def summarize(self) -> None:
        """End the interval, and log how many got no line."""
        if self._timer is not None:
            self._timer.cancel()
        for title, count in self._counts.items():
            if (more := count - limits.DROPPED_LOGGED_MAX) > 0:
                logger.warning("%d more reminders or tells %s failed and are dropped", more, title)
        self._counts, self._timer = Counter(), None
