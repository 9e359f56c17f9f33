"""What the spreading of voters remembers between passes, in `status.spread`. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Eviction:
    """The last attempt to take a voter from a node. It has a pod, and afterwards an outcome."""

    votes: int  # on that node, before the attempt
    tries: int  # attempts in a row that took no vote from it, with this one
    nodes: int  # the lowest number of usable nodes since it began
    pod: str = ""
    pod_uid: str = ""
    since: str = ""
    outcome: str = ""
    retry_at: str = ""  # "" if time alone brings no further attempt

    def as_status(self) -> dict[str, Any]:
        return _given(
            votes=self.votes,
            tries=self.tries,
            nodes=self.nodes,
            pod=self.pod,
            podUID=self.pod_uid,
            since=self.since,
            outcome=self.outcome,
            retryAt=self.retry_at,
        )


@dataclass(frozen=True, slots=True)
class SpreadRecord:
    """The fields of `status.spread`, which the CRD describes."""

    majority_on: str = ""
    reason: str = ""
    calm_since: str = ""
    eviction: Eviction | None = None
    seen_nodes: tuple[str, ...] = ()

    def as_status(self) -> dict[str, Any]:
        return _given(
            majorityOn=self.majority_on,
            reason=self.reason,
            calmSince=self.calm_since,
            eviction=self.eviction and self.eviction.as_status(),
            seenNodes=list(self.seen_nodes),
        )


def read_spread(status: Mapping[str, Any]) -> SpreadRecord:
    spread = status.get("spread") or {}
    return SpreadRecord(
        majority_on=spread.get("majorityOn", ""),
        reason=spread.get("reason", ""),
        calm_since=spread.get("calmSince", ""),
        eviction=_read_eviction(spread["eviction"]) if spread.get("eviction") else None,
        seen_nodes=tuple(spread.get("seenNodes", ())),
    )


def _read_eviction(eviction: Mapping[str, Any]) -> Eviction:
    return Eviction(
        votes=eviction.get("votes", 0),
        tries=eviction.get("tries", 0),
        nodes=eviction.get("nodes", 0),
        pod=eviction.get("pod", ""),
        pod_uid=eviction.get("podUID", ""),
        since=eviction.get("since", ""),
        outcome=eviction.get("outcome", ""),
        retry_at=eviction.get("retryAt", ""),
    )


def _given(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}
