"""The leader's tracking of keep-alives, which decides when client sessions expire.

The safety argument is that of member leases (`leases/lease.py`). A client trusts its session for
the TTL minus 2 %, counted from before it sent the keep-alive. The leader answers only after a read
round that began after the keep-alive arrived, which proves that it was still the leader. It expires
a session only the TTL plus 2 % after the last receipt, and a new leader treats every session as
just renewed. So a session and its locks last at least as long as its client assumes. Fencing tokens
protect against what a client does after that.
"""

from collections.abc import Sequence

from parti_kv.store import KvStore
from parti_kv.values import SessionId
from parti_shard.leases.lease import keeper_term_ms

SCAN_EVERY_MS = 250  # Interval of the scan for expired sessions.
EXPIRIES_MAX = 256  # The most session expiries that one scan proposes.
PROPOSE_AGAIN_MS = 2_000


class KvKeeper:
    """Tracks the last keep-alive of each client session. Empty while this member is not the
    leader.
    """

    def __init__(self, store: KvStore) -> None:
        self._store = store
        self._heard_ms: dict[SessionId, int] = {}
        self._ending: dict[SessionId, int] = {}  # expiring session -> when to propose it again
        self._scan_at_ms = 0
        self.expired = 0

    def became_leader(self, now_ms: int) -> None:
        """Count every open session as kept alive now."""
        self.lost_leadership()
        self._heard_ms = dict.fromkeys(self._store.sessions.open, now_ms)
        self._scan_at_ms = now_ms

    def lost_leadership(self) -> None:
        """Clear all state: it is valid only within one term."""
        self._heard_ms.clear()
        self._ending.clear()

    def keep_alive(self, sessions: Sequence[SessionId], now_ms: int) -> tuple[bool, ...]:
        """Renew these sessions; return for each whether it is open and not being expired."""
        alive = []
        for session in sessions:
            lives = session in self._store.sessions.open and session not in self._ending
            if lives:
                self._heard_ms[session] = now_ms
            alive.append(lives)
        return tuple(alive)

    def take_silent(self, now_ms: int) -> list[SessionId]:
        """Return the sessions whose expiry to propose now. They can no longer be renewed."""
        if now_ms < self._scan_at_ms:
            return []
        self._scan_at_ms = now_ms + SCAN_EVERY_MS
        sessions = self._store.sessions.open
        self._forget_ended()
        silent: list[SessionId] = []
        for session_id, session in sessions.items():
            heard_ms = self._heard_ms.setdefault(session_id, now_ms)
            if now_ms - heard_ms < keeper_term_ms(session.ttl_ms):
                continue
            if now_ms >= self._ending.get(session_id, 0) and len(silent) < EXPIRIES_MAX:
                self.expired += session_id not in self._ending
                self._ending[session_id] = now_ms + PROPOSE_AGAIN_MS
                silent.append(session_id)
        return silent

    def _forget_ended(self) -> None:
        sessions = self._store.sessions.open
        for known in (self._heard_ms, self._ending):
            for session in [each for each in known if each not in sessions]:
                del known[session]
