"""Ensure that only one operator installation manages a PartiCluster.

The Lease elects one replica within an installation. Two installations that watch the same namespace
have separate Leases and would keep undoing each other's work. So `status.operator` names the
cluster's owner, and other installations stand by:

- If the field is empty, write our name, and start in the pass that reads it back.
- If it names another operator, write our name to `status.claimedBy`. A live owner removes that at
  once, since it writes the whole status. If the claim is still there after `ANSWER_MS`, the owner
  is gone and we take over.

A rejected claim is repeated after `AGAIN_MS`. The two fields are the only persistent state: a
restarted operator simply claims again.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.kube.cache import ClusterKey

# Time that another operator gets to answer a claim on its cluster; long enough for a restart.
ANSWER_MS = 60_000
AGAIN_MS = 300_000
SOON_MS = 100

OPERATOR, CLAIMED_BY = "operator", "claimedBy"


@dataclass(frozen=True, slots=True)
class Standby:
    """The decision not to reconcile a cluster now, and when to check again."""

    again_ms: int
    write: Mapping[str, Any] | None = None  # a status patch to write first
    other_operator: str = ""  # set once another operator is known to manage the cluster


@dataclass(slots=True)
class _Attempts:
    """This process's recent attempts to become the owner of one PartiCluster."""

    uid: str
    claimed_ms: int | None = None


class ClusterOwnership:
    """Tracks which clusters this installation may manage; `name` identifies the installation."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.known: dict[ClusterKey, str] = {}  # the other operator, for each cluster it manages
        self._attempts: dict[ClusterKey, _Attempts] = {}

    def standby(
        self, key: ClusterKey, uid: str, status: Mapping[str, Any], now_ms: int
    ) -> Standby | None:
        """Return None if this operator owns the cluster, otherwise how to stand by or claim it."""
        operator = status.get(OPERATOR, "")
        found = None
        if operator != self.name:
            attempts = self._attempts.get(key)
            if attempts is None or attempts.uid != uid:
                attempts = self._attempts[key] = _Attempts(uid)
            mark = Standby(SOON_MS, write={OPERATOR: self.name})
            found = self._claim(attempts, status, now_ms) if operator else mark
        if found is not None and found.other_operator:
            self.known[key] = found.other_operator
        elif found is None or OPERATOR in (found.write or ()):
            self.known.pop(key, None)
        return found

    def not_written(self, key: ClusterKey) -> None:
        """Take back an attempt whose write failed, so that it does not count as rejected."""
        self._attempts[key].claimed_ms = None

    def forget(self, key: ClusterKey) -> None:
        """Drop the state of a deleted PartiCluster."""
        self.known.pop(key, None)
        self._attempts.pop(key, None)

    def signed(self, status: Mapping[str, Any]) -> dict[str, Any]:
        """Return the status with this operator as the owner and without any claim."""
        return {**unsigned(status), OPERATOR: self.name}

    def _claim(self, attempts: _Attempts, status: Mapping[str, Any], now_ms: int) -> Standby:
        waited_ms = AGAIN_MS if attempts.claimed_ms is None else now_ms - attempts.claimed_ms
        if waited_ms >= AGAIN_MS:
            attempts.claimed_ms = now_ms
            return Standby(ANSWER_MS, write={CLAIMED_BY: self.name})
        if status.get(CLAIMED_BY) != self.name:
            return Standby(AGAIN_MS - waited_ms, other_operator=status[OPERATOR])
        if waited_ms < ANSWER_MS:
            return Standby(ANSWER_MS - waited_ms)
        return Standby(SOON_MS, write={OPERATOR: self.name, CLAIMED_BY: None})


def unsigned(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return the status without the ownership fields `operator` and `claimedBy`."""
    return {name: value for name, value in status.items() if name not in (OPERATOR, CLAIMED_BY)}
