"""In which order a release of the operator reaches the clusters. Pure.

`rolls_max` clusters have their turn at a time, and a turn ends when the cluster is ready again: one
that is held up holds up all that come after it. Canaries are first. Of the others those that are
not ready are last: what ails them is older than the release, and must not keep it from the rest.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parti_operator.observed import RolloutSlot

Cluster = tuple[str, str]  # namespace and name
_NAMED_MAX = 3  # clusters in one sentence


@dataclass(frozen=True, slots=True)
class RolloutState:
    """Where a cluster stands, by the last look at it."""

    waits: bool = False
    begun: bool = False
    canary: bool = False
    ready: bool = True
    stalled: bool = False  # in its turn


NOT_IN_ROLLOUT = (
    RolloutState()
)  # of one that takes no part: nothing is to be changed, or nothing can be


def next_slots(rollouts: Mapping[Cluster, RolloutState], rolls_max: int) -> list[Cluster]:
    """The clusters whose turn may begin now."""
    free = rolls_max - sum(1 for rollout in rollouts.values() if rollout.begun)
    waiting = [cluster for cluster, rollout in rollouts.items() if rollout.waits]
    return sorted(waiting, key=lambda cluster: _order(cluster, rollouts[cluster]))[: max(0, free)]


def slot_of(
    cluster: Cluster, rollouts: Mapping[Cluster, RolloutState], due: list[Cluster]
) -> RolloutSlot:
    """What a cluster is told; `due` are the next turns. It names only what holds it up: whose turn
    it is changes all the time, and every cluster that waits would have to write it down.
    """
    if cluster in due or rollouts.get(cluster, NOT_IN_ROLLOUT).begun:
        return RolloutSlot(
            granted=True, behind=sum(1 for rollout in rollouts.values() if rollout.waits)
        )
    stalled = sorted("/".join(each) for each, rollout in rollouts.items() if rollout.stalled)
    if stalled:
        more = f" and {len(stalled) - _NAMED_MAX} more" if len(stalled) > _NAMED_MAX else ""
        held_up = f"held up by {', '.join(stalled[:_NAMED_MAX])}{more}"
        return RolloutSlot(granted=False, waits_for=held_up)
    if not due and not any(rollout.begun for rollout in rollouts.values()):
        return RolloutSlot(granted=False, waits_for="the operator gives no turns (rolls.max is 0)")
    return RolloutSlot(granted=False)


def _order(cluster: Cluster, rollout: RolloutState) -> tuple[bool, bool, Cluster]:
    return not rollout.canary, not (rollout.ready or rollout.canary), cluster
