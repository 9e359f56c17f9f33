"""Counters of the TLS listeners."""

from collections import Counter
from collections.abc import Callable
from typing import Final

# The reasons for refusing a connection, as metric labels.
REFUSALS: Final = ("handshake", "role", "plain", "silent", "crowded", "files", "outdated")


class ListenerStats:
    """Counters shared by all TLS listeners of a process."""

    def __init__(self) -> None:
        self.admitted: Counter[str] = Counter()  # accepted connections, by "tls" or "plain"
        self.refused: Counter[str] = Counter()  # refused connections, by reason
        # returns the number of plaintext member connections
        self.count_plain: Callable[[], int] = int
