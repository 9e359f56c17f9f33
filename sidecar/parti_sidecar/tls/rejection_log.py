"""Says in the log who was refused and why, without filling it: a wrong certificate comes back."""

from __future__ import annotations

import logging
import time
from typing import Final

from parti_common.logs import event

AGAIN_AFTER_S: Final = 600.0
DIFFERENT_MAX: Final = 256  # in that time; the rest is only counted

_log = logging.getLogger(__name__)


class RejectionLog:
    """One line for each caller and cause, and another one when it still goes on later."""

    def __init__(self) -> None:
        self._logged_at: dict[tuple[str, str], float] = {}

    def log(self, address: str, reason: str, text: str) -> None:
        """Write it down unless that was done a moment ago."""
        now = time.monotonic()
        self._logged_at = {
            what: at for what, at in self._logged_at.items() if at + AGAIN_AFTER_S > now
        }
        if (address, text) in self._logged_at or len(self._logged_at) >= DIFFERENT_MAX:
            return
        self._logged_at[address, text] = now
        event(
            _log,
            "connection refused",
            level=logging.WARNING,
            peer=address,
            reason=reason,
            why=text,
        )
