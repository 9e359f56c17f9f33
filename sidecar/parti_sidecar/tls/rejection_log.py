"""Rate-limited logging of refused connections, since a misconfigured peer retries forever."""

import logging
import time
from typing import Final

from parti_common.logs import event

AGAIN_AFTER_S: Final = 600.0
DIFFERENT_MAX: Final = 256  # distinct lines per period; further refusals are only counted

_log = logging.getLogger(__name__)


class RejectionLog:
    """Logs each combination of address and cause at most once per AGAIN_AFTER_S."""

    def __init__(self) -> None:
        self._logged_at: dict[tuple[str, str], float] = {}

    def log(self, address: str, reason: str, text: str) -> None:
        """Log a refused connection, unless the same one was logged recently."""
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
