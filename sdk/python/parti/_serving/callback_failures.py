"""Counts the failures of a worker's callbacks, and logs each cause once.

One cause, such as a wrong database, usually fails every partition at every retry.
"""

import logging

from parti import _limits as limits
from parti._runtime.failure_logs import FailureLimit
from parti._serving.lanes import text_of
from parti._values import WorkerCounts

logger = logging.getLogger("parti.worker")


class CallbackFailures:
    """Logs a traceback per place in the code, and one line per further text from that place."""

    def __init__(self, counts: WorkerCounts) -> None:
        self._counts = counts
        self._tracebacks = FailureLimit(limits.CALLBACK_LOG_EVERY_MS / 1000)
        self._texts = FailureLimit(limits.CALLBACK_LOG_EVERY_MS / 1000)

    def add(self, callback: str, where: str, error: BaseException) -> None:
        self._counts.callback_failures += 1
        text = text_of(error)
        is_new_text = self._texts.allows(error, f"{callback} {text}")
        is_new_place = self._tracebacks.allows(error, callback)
        if is_new_text or is_new_place:
            logger.error(
                "%s failed for %s (failure %d of this worker): %s",
                callback,
                where,
                self._counts.callback_failures,
                text,
                exc_info=error if is_new_place else None,
            )
