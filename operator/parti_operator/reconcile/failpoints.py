"""Failpoints kill the process before or after an action, so that tests can crash it anywhere.

`PARTI_OPERATOR_FAILPOINT=before:SetIntent#2` exits just before the second SetIntent action.
`after:` exits just after it, when its effect is not yet recorded. The variable is read once at
startup; without it, a failpoint costs one comparison.
"""

import os
import re
from collections import Counter
from collections.abc import Callable
from typing import Final

VARIABLE: Final = "PARTI_OPERATOR_FAILPOINT"
EXIT_FAILPOINT: Final = 86
_FORM = re.compile(r"(before|after):([A-Za-z]+)(?:#([1-9]\d*))?")


class FailpointError(Exception):
    """The value of the failpoint variable is malformed."""


def _end_process() -> None:
    os._exit(EXIT_FAILPOINT)


class Failpoints:
    """Counts actions and crashes the process at the configured one, if any."""

    def __init__(self, text: str = "", crash: Callable[[], None] = _end_process) -> None:
        self._armed: tuple[str, str, int] | None = None
        self._crash = crash
        self._passed: Counter[tuple[str, str]] = Counter()
        if text:
            found = _FORM.fullmatch(text)
            if found is None:
                raise FailpointError(f"{VARIABLE}: {text!r} must have the form before:SetIntent#2")
            self._armed = (found[1], found[2], int(found[3] or 1))

    def before(self, action: str) -> None:
        self._pass("before", action)

    def after(self, action: str) -> None:
        self._pass("after", action)

    def _pass(self, moment: str, action: str) -> None:
        if self._armed is None:
            return
        self._passed[moment, action] += 1
        if self._armed == (moment, action, self._passed[moment, action]):
            self._crash()
