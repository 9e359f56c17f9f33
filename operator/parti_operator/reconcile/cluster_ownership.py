"""One installation of the operator to a PartiCluster: the second one notices, and keeps still.

The lease elects one replica of an installation. Two installations that look after one namespace
have two leases, and would undo each other's work for ever. So `status.operator` says who works on a
cluster, and nobody else does:

- nobody is named: write the own name, and begin in the pass that finds it there;
- somebody else is named: write the own name into `status.claimedBy`. Whoever works on the cluster
  takes it away at once, since it writes the status whole. If it is still there after `ANSWER_MS`,
  nobody is left who would, and the cluster is taken over;
- the own name vanishes again and again: an operator that is too old to know of this works here.

A claim that was refused is made again after `AGAIN_MS`. No state but the names is needed: who
starts anew asks anew.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.kube.cache import ClusterKey

ANSWER_MS = 60_000  # for an operator that is being restarted, too
AGAIN_MS = 300_000
SOON_MS = 100
MARKS_MAX = 3  # that may vanish within `AGAIN_MS`: a person may have written the status

OPERATOR, CLAIMED_BY = "operator", "claimedBy"
_UNKNOWN = "an older version"


@dataclass(frozen=True, slots=True)
class Standby:
    """Why this operator does nothing about a cluster now."""

    again_ms: int
    write: Mapping[str, Any] | None = None  # into the status, before anything else
    other_operator: str = ""  # who certainly works on it


@dataclass(slots=True)
class _Attempts:
    """What was written for a PartiCluster, by this process."""

    uid: str
    marks: int = 0
    first_mark_ms: int = 0
    claimed_ms: int | None = None


class ClusterOwnership:
    """Belongs to one process; `name` is that of its installation."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.known: dict[ClusterKey, str] = {}  # clusters that are left to others, and to whom
        self._attempts: dict[ClusterKey, _Attempts] = {}
        self._crd_lacks_field = False  # the CRD is too old to keep names

    def standby(
        self, key: ClusterKey, uid: str, status: Mapping[str, Any], now_ms: int
    ) -> Standby | None:
        """Whether to stand back from a cluster; None: it is ours."""
        operator = status.get(OPERATOR, "")
        found = None
        if operator != self.name and not self._crd_lacks_field:
            attempts = self._attempts.get(key)
            if attempts is None or attempts.uid != uid:
                attempts = self._attempts[key] = _Attempts(uid)
            found = (
                self._claim(attempts, status, now_ms) if operator else self._mark(attempts, now_ms)
            )
        if found is not None and found.other_operator:
            self.known[key] = found.other_operator
        elif found is None or OPERATOR in (found.write or ()):
            self.known.pop(key, None)
        return found

    def written(self, patch: Mapping[str, Any], status: Mapping[str, Any]) -> None:
        """What the API server made of a patch that `standing` asked for."""
        self._crd_lacks_field = OPERATOR in patch and OPERATOR not in status

    def forget(self, key: ClusterKey) -> None:
        """There is no such PartiCluster any more."""
        self.known.pop(key, None)
        self._attempts.pop(key, None)

    def signed(self, status: Mapping[str, Any]) -> dict[str, Any]:
        """The status as the one writes it who works on the cluster."""
        return {**unsigned(status), OPERATOR: self.name}

    def _mark(self, attempts: _Attempts, now_ms: int) -> Standby:
        if now_ms - attempts.first_mark_ms >= AGAIN_MS:
            attempts.marks, attempts.first_mark_ms = 0, now_ms
        if attempts.marks >= MARKS_MAX:
            return Standby(attempts.first_mark_ms + AGAIN_MS - now_ms, other_operator=_UNKNOWN)
        attempts.marks += 1
        return Standby(SOON_MS, write={OPERATOR: self.name})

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
    """The status without what operators tell each other."""
    return {name: value for name, value in status.items() if name not in (OPERATOR, CLAIMED_BY)}
