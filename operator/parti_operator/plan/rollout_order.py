"""In which order a release of the operator reaches the clusters. Pure.

`rolls_max` clusters have their turn at a time, and a turn ends when the cluster is ready again: one
that is held up holds up all that come after it. Canaries are first. Of the others those that are
not ready are last: what ails them is older than the release, and must not keep it from the rest.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parti_operator.observed import Turn

Cluster = tuple[str, str]  # namespace and name
_NAMED_MAX = 3  # clusters in one sentence


@dataclass(frozen=True, slots=True)
class Place:
    """Where a cluster stands, by the last look at it."""

    waits: bool = False
    begun: bool = False
    canary: bool = False
    ready: bool = True
    stalled: bool = False  # in its turn


OUTSIDE = Place()  # of one that takes no part: nothing is to be changed, or nothing can be


def next_turns(places: Mapping[Cluster, Place], rolls_max: int) -> list[Cluster]:
    """The clusters whose turn may begin now."""
    free = rolls_max - sum(1 for place in places.values() if place.begun)
    waiting = [cluster for cluster, place in places.items() if place.waits]
    return sorted(waiting, key=lambda cluster: _order(cluster, places[cluster]))[: max(0, free)]


def turn_of(cluster: Cluster, places: Mapping[Cluster, Place], due: list[Cluster]) -> Turn:
    """What a cluster is told; `due` are the next turns. It names only what holds it up: whose turn
    it is changes all the time, and every cluster that waits would have to write it down.
    """
    if cluster in due or places.get(cluster, OUTSIDE).begun:
        return Turn(granted=True, behind=sum(1 for place in places.values() if place.waits))
    stalled = sorted("/".join(each) for each, place in places.items() if place.stalled)
    if stalled:
        more = f" and {len(stalled) - _NAMED_MAX} more" if len(stalled) > _NAMED_MAX else ""
        held_up = f"held up by {', '.join(stalled[:_NAMED_MAX])}{more}"
        return Turn(granted=False, waits_for=held_up)
    if not due and not any(place.begun for place in places.values()):
        return Turn(granted=False, waits_for="the operator gives no turns (rolls.max is 0)")
    return Turn(granted=False)


def _order(cluster: Cluster, place: Place) -> tuple[bool, bool, Cluster]:
    return not place.canary, not (place.ready or place.canary), cluster
