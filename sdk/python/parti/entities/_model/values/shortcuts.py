"""Reports the unexpected error of a shortcut, which would otherwise show only as lost speed.

The full procedure then decides, so such an error never fails a turn.
"""

import logging
from typing import Final

logger = logging.getLogger("parti.entities")

_REPORTED: Final[set[tuple[str, type]]] = set()


def report(shortcut: str, error: Exception) -> None:
    """Log an error with its traceback, once per process for each shortcut and class of error."""
    if (key := (shortcut, type(error))) not in _REPORTED:
        _REPORTED.add(key)
        text = "the shortcut for %s has failed, which only makes turns slower: please report this"
        logger.warning(text, shortcut, exc_info=error)
