"""All clusters of this operator, as far as a release takes its way through them.

Every pass over a cluster asks here for its turn, and leaves its place. Nothing is remembered beyond
the process: turns that have begun are marked on the clusters, so the first turn is given only when
every cluster was looked at once.
"""

from __future__ import annotations

from collections.abc import Callable

from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import Turn
from parti_operator.plan.rollout_order import OUTSIDE, Cluster, Place, next_turns, turn_of

_NOT_YET = Turn(granted=False)


class Fleet:
    """Belongs to one running loop."""

    def __init__(
        self, *, rolls_max: int, count: Callable[[], int], wake: Callable[[ClusterKey], None]
    ) -> None:
        """`count` tells how many clusters there are; `wake` has one looked at again."""
        self._rolls_max = rolls_max
        self._count = count
        self._wake = wake
        self._places: dict[Cluster, Place] = {}
        self._due: list[Cluster] = []

    def turn(self, key: ClusterKey) -> Turn:
        """Whether the release may change the pods of this cluster now."""
        if self._is_known:
            return turn_of(key, self._places, self._due)
        return _NOT_YET

    def tell(self, key: ClusterKey, place: Place) -> None:
        """What a look at the cluster found. Whose turn comes by it is looked at again."""
        if self._places.get(key) != place:
            self._places[key] = place
            self._give_turns()

    def tell_nothing(self, key: ClusterKey) -> None:
        """The cluster cannot be looked at: it is not waited for."""
        if key not in self._places:
            self.tell(key, OUTSIDE)

    def forget(self, key: ClusterKey) -> None:
        """There is no such cluster any more. One that was never looked at held up all turns."""
        self._places.pop(key, None)
        self._give_turns()

    @property
    def _is_known(self) -> bool:
        return len(self._places) >= self._count()

    def _give_turns(self) -> None:
        before = self._due
        self._due = next_turns(self._places, self._rolls_max) if self._is_known else []
        for cluster in self._due:
            if cluster not in before:
                self._wake(ClusterKey(*cluster))
