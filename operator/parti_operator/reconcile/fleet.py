"""Grant rollout slots to the operator's clusters during an operator upgrade.

Every pass asks here for its cluster's slot and reports its rollout state. This state lives only in
memory. Active slots are marked on the StatefulSets, so no slot is granted until every cluster has
been observed once.
"""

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
    """Decides which clusters an operator upgrade may roll now. Use it from one event loop."""

    def __init__(
        self, *, rolls_max: int, count: Callable[[], int], wake: Callable[[ClusterKey], None]
    ) -> None:
        """`count` returns the number of clusters; `wake` queues a pass for a cluster."""
        self._rolls_max = rolls_max
        self._count = count
        self._wake = wake
        self._rollouts: dict[Cluster, RolloutState] = {}
        self._due: list[Cluster] = []

    def slot(self, key: ClusterKey) -> RolloutSlot:
        """Return whether the operator upgrade may replace this cluster's pods now."""
        if self._is_known:
            return slot_of(key, self._rollouts, self._due)
        return _NOT_YET

    def update(self, key: ClusterKey, rollout: RolloutState) -> None:
        """Record a cluster's rollout state, and wake the clusters that get a slot as a result."""
        if self._rollouts.get(key) != rollout:
            self._rollouts[key] = rollout
            self._grant_slots()

    def report_failure(self, key: ClusterKey) -> None:
        """Record a failed pass, so that a cluster that cannot be observed does not block the
        upgrade of all others.
        """
        if key not in self._rollouts:
            self.update(key, NOT_IN_ROLLOUT)

    def forget(self, key: ClusterKey) -> None:
        """Forget a deleted cluster, and start the upgrade of clusters that were waiting for it."""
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
