"""Tell a lasting failure from a brief one by its duration.

A status code does not say whether a retry will succeed: the API server answers some invalid objects
with 500, and an admission webhook may answer with any code. So whatever has failed the passes of a
cluster for `LASTING_MS` is reported in its status.
"""

from collections.abc import Callable

from parti_operator.kube.api import KubeError, Object
from parti_operator.kube.cache import ClusterKey
from parti_operator.plan.status.refused_action import reports_failure

LASTING_MS = 30_000


class Failures:
    """Tracks since when the passes of each cluster have been failing."""

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._since_ms: dict[ClusterKey, int] = {}

    def note(self, key: ClusterKey, resource: Object, error: BaseException | None) -> bool:
        """Record a failure, and return whether it is a lasting one.

        It is if the status already reports one, as after a restart of the operator. A request
        that has timed out has been failing since it was sent.
        """
        waited_ms = error.waited_ms if isinstance(error, KubeError) else 0
        self._since_ms.setdefault(key, self._wall_ms() - waited_ms)
        return self.lasting_in_ms(key) is None or reports_failure(resource.get("status") or {})

    def is_failing(self, key: ClusterKey) -> bool:
        """Return whether a failure has been recorded since the last success."""
        return key in self._since_ms

    def lasting_in_ms(self, key: ClusterKey) -> int | None:
        """Return the time until a brief failure becomes a lasting one, or None without one."""
        if key not in self._since_ms:
            return None
        left_ms = self._since_ms[key] + LASTING_MS - self._wall_ms()
        return left_ms if left_ms > 0 else None

    def clear(self, key: ClusterKey) -> None:
        """Record that a pass has succeeded, or that the cluster is gone."""
        self._since_ms.pop(key, None)
