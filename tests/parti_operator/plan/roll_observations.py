"""Observations of a cluster during a roll."""

from typing import Any

from parti_operator.observed import Intent, MemberSeen, PodSeen
from parti_operator.plan.rollout.rolling import Rolling, plan_rolling
from tests.parti_operator.plan.observations import (
    UID,
    ago,
    member,
    pod,
    state,
)

DRAIN, CORDON = Intent.DRAIN, Intent.CORDON
OLD = "revision-1"


def roll(
    old: list[int],
    members: list[MemberSeen] | None = None,
    *,
    at: int | None = None,
    pods: dict[int, PodSeen] | None = None,
    **changes: Any,
) -> Rolling:
    """Plan a roll of three pods: `old` are outdated, `at` is recorded as in progress."""
    present = [pod(o, revision=OLD) if o in old else pod(o) for o in range(3)]
    for ordinal, other in (pods or {}).items():
        present[ordinal] = other
    status: dict[str, Any] = {"clusterID": UID}
    if at is not None:
        status["roll"] = {"phase": "Draining", "pod": f"orders-{at}", "lastProgress": ago(0)}
    status |= changes.pop("status", {})
    seen = state(members=members, pods=tuple(present), status=status, **changes)
    return plan_rolling(seen)


def phase(made: Rolling) -> tuple[str, str | None]:
    assert made.status is not None
    return made.status["phase"], made.status.get("pod")


def drained(ordinal: int, **changes: Any) -> MemberSeen:
    return member(ordinal, **{"partitions_owned": 0, "intent": DRAIN, **changes})
