"""Remember the writes whose result admission webhooks have changed (see `children.admitted`).

The records are kept only in memory. A new operator writes each such object once more, which changes
nothing unless the webhook has changed.
"""

import logging
from collections.abc import Mapping

from parti_common.logs import event
from parti_operator.actions import Action, ApplyChild
from parti_operator.children import admitted
from parti_operator.kube.api import CLAIM
from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import Admitted, ChildKey, Observed

_log = logging.getLogger(__name__)


class AdmittedWrites:
    """Holds at most one record per child or claim of each cluster."""

    def __init__(self) -> None:
        self._records: dict[ClusterKey, dict[ChildKey, Admitted]] = {}

    def of(self, observed: Observed) -> Mapping[ChildKey, Admitted]:
        """Return the cluster's records."""
        return dict(self._records.get(_cluster(observed), {}))

    def note(self, observed: Observed, key: ChildKey, record: Admitted | None) -> None:
        """Record the result of a write; None means that the object is as desired."""
        cluster = _cluster(observed)
        records = self._records.setdefault(cluster, {})
        if records.pop(key, None) is None and record is not None:
            event(
                _log,
                "keeping the changes of an admission webhook",
                namespace=cluster.namespace,
                cluster=cluster.name,
                child=f"{key.kind} {key.name}",
            )
        if record is not None:
            records[key] = record

    def changed_nothing(self, observed: Observed, action: Action | None) -> bool:
        """Return whether the action has written a child, which is still as it was observed."""
        if not isinstance(action, ApplyChild):
            return False
        key = ChildKey(action.child["kind"], action.child["metadata"]["name"])
        record, before = self.of(observed).get(key), observed.children.get(key)
        return before is not None and record == admitted(action.child, before)

    def prune(self, observed: Observed) -> None:
        """Drop the records of objects that a live observation lacks."""
        existing = {*observed.children, *(ChildKey(CLAIM.name, c.name) for c in observed.claims)}
        records = self._records.get(_cluster(observed), {})
        for key in records.keys() - existing:
            del records[key]

    def forget(self, cluster: ClusterKey) -> None:
        """Drop the records of a deleted PartiCluster."""
        self._records.pop(cluster, None)


def _cluster(observed: Observed) -> ClusterKey:
    return ClusterKey(observed.cluster.ref.namespace, observed.cluster.ref.name)
