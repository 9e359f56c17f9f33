"""What front doors count."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

# Why a caller was refused; `tls_listener` has the words.
REFUSALS: Final = ("handshake", "role", "plain", "silent", "crowded", "files", "outdated")


class ListenerStats:
    """Counters of all doors of a process."""

    def __init__(self) -> None:
        self.admitted: Counter[str] = Counter()  # "tls" or "plain"
        self.refused: Counter[str] = Counter()  # by reason
        self.count_plain: Callable[[], int] = int  # members that are here without TLS now
