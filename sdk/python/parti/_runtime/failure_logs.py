"""Limits how often a failure is logged, so that a frequent one does not hide the others."""

import time
import traceback
from typing import Final

from parti import _limits as limits

_LOGGED: Final = "_parti_logged"
_REPEATED_LINES_MAX: Final = 128  # above what recursion and chains of middleware usually add


class FailureLimit:
    """Allows a failure once per interval. Two differ in their subject, type or lines of code."""

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._until_s = 0.0
        self._seen: set[object] = set()

    def allows(self, error: BaseException, subject: str = "") -> bool:
        """Return whether to log an error now."""
        if (now_s := time.monotonic()) >= self._until_s:
            self._until_s = now_s + self._interval_s
            self._seen.clear()
        if was_logged(error) or len(self._seen) >= limits.FAILURES_LOGGED_MAX:
            return False
        count = len(self._seen)
        self._seen.add((subject, type(error), _lines_of(error)))
        return len(self._seen) > count


def _lines_of(error: BaseException) -> frozenset[tuple[str, int]]:
    """Return the lines of code in an error's traceback, up to where it only repeats itself.

    The last line alone would not do: different bugs end in the same line of a library. But each
    raise of one exception lengthens its traceback, so reading all of it would cost ever more.
    """
    lines: set[tuple[str, int]] = set()
    for count, (frame, line) in enumerate(traceback.walk_tb(error.__traceback__), 1):
        lines.add((frame.f_code.co_filename, line))
        if count - len(lines) > _REPEATED_LINES_MAX:
            break
    return frozenset(lines)


def mark_logged(error: BaseException, *, logged: bool = True) -> None:
    """Note that an error had its chance to be logged, so that no outer layer logs it again."""
    vars(error)[_LOGGED] = logged  # a frozen dataclass would refuse an assignment


def was_logged(error: BaseException) -> bool:
    """Return what `mark_logged` has noted."""
    return bool(vars(error).get(_LOGGED))
