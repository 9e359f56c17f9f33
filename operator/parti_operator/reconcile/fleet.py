"""All clusters of this operator, as far as a release takes its way through them.

Every pass over a cluster asks here for its turn, and leaves its place. Nothing is remembered beyond
the process: turns that have begun are marked on the clusters, so the first turn is given only when
every cluster was looked at once.
"""

from __future__ import annotations

from collections.abc import Callable

from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import RolloutSlot
from parti_operator.plan.model.rollout_order import (
    NOT_IN_ROLLOUT,
    Cluster,
    RolloutState,
    next_slots,
    slot_of,
)

_NOT_YET = RolloutSlot(granted=False)


class Fleet:
    """Belongs to one running loop."""

    def __init__(
        self, *, rolls_max: int, count: Callable[[], int], wake: Callable[[ClusterKey], None]
    ) -> None:
        """`count` tells how many clusters there are; `wake` has one looked at again."""
        self._rolls_max = rolls_max
        self._count = count
        self._wake = wake
        self._rollouts: dict[Cluster, RolloutState] = {}
        self._due: list[Cluster] = []

    def slot(self, key: ClusterKey) -> RolloutSlot:
        """Whether the release may change the pods of this cluster now."""
        if self._is_known:
            return slot_of(key, self._rollouts, self._due)
        return _NOT_YET

    def update(self, key: ClusterKey, rollout: RolloutState) -> None:
        """What a look at the cluster found. Whose turn comes by it is looked at again."""
        if self._rollouts.get(key) != rollout:
            self._rollouts[key] = rollout
            self._grant_slots()

    def report_failure(self, key: ClusterKey) -> None:
        """The cluster cannot be looked at: it is not waited for."""
        if key not in self._rollouts:
            self.update(key, NOT_IN_ROLLOUT)

    def forget(self, key: ClusterKey) -> None:
        """There is no such cluster any more. One that was never looked at held up all turns."""
        self._rollouts.pop(key, None)
        self._grant_slots()

    @property
    def _is_known(self) -> bool:
        return len(self._rollouts) >= self._count()

    def _grant_slots(self) -> None:
        before = self._due
        self._due = next_slots(self._rollouts, self._rolls_max) if self._is_known else []
        for cluster in self._due:
            if cluster not in before:
                self._wake(ClusterKey(*cluster))
