"""Decide the order in which an operator upgrade reaches the clusters. Pure.

There are `rolls_max` rollout slots. A cluster holds its slot until it is ready again, so a stalled
cluster blocks those behind it. Canaries go first. Unready clusters go last, because their problems
predate the upgrade and must not keep it from the others.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from parti_common.text.listing import first_of
from parti_operator.observed import RolloutSlot

Cluster = tuple[str, str]  # namespace and name
_NAMED_MAX = 3  # clusters to name in one message


@dataclass(frozen=True, slots=True)
class RolloutState:
    """A cluster's state in the operator upgrade, as of its last pass."""

    waits: bool = False
    begun: bool = False
    canary: bool = False
    ready: bool = True
    stalled: bool = False  # the operator upgrade has begun on this cluster and makes no progress


# The state of a cluster that needs no operator upgrade, or that cannot be changed now.
NOT_IN_ROLLOUT = RolloutState()


def next_slots(rollouts: Mapping[Cluster, RolloutState], rolls_max: int) -> list[Cluster]:
    """Return the waiting clusters that get the free rollout slots, in order of priority."""
    free = rolls_max - sum(1 for rollout in rollouts.values() if rollout.begun)
    waiting = [cluster for cluster, rollout in rollouts.items() if rollout.waits]
    return sorted(waiting, key=lambda cluster: _order(cluster, rollouts[cluster]))[: max(0, free)]


def slot_of(
    cluster: Cluster, rollouts: Mapping[Cluster, RolloutState], due: list[Cluster]
) -> RolloutSlot:
    """Return whether the cluster has a slot, given the clusters `due` for one, or what blocks it.

    Only stalled clusters are named. The slot holders change often, and every waiting cluster would
    have to rewrite its status each time.
    """
    if cluster in due or rollouts.get(cluster, NOT_IN_ROLLOUT).begun:
        return RolloutSlot(
            granted=True, behind=sum(1 for rollout in rollouts.values() if rollout.waits)
        )
    stalled = sorted("/".join(each) for each, rollout in rollouts.items() if rollout.stalled)
    if stalled:
        return RolloutSlot(granted=False, waits_for=f"held up by {first_of(stalled, _NAMED_MAX)}")
    if not due and not any(rollout.begun for rollout in rollouts.values()):
        return RolloutSlot(
            granted=False, waits_for="rollouts are disabled (rolls.max is 0)", disabled=True
        )
    return RolloutSlot(granted=False)


def _order(cluster: Cluster, rollout: RolloutState) -> tuple[bool, bool, Cluster]:
    return not rollout.canary, not (rollout.ready or rollout.canary), cluster
