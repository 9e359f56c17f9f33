"""A model of Kubernetes whose pods have changing traffic, and health checks that may be slow."""

from dataclasses import replace

from tests.parti_operator.plan.model_limits import Limited

BUSY = (30, 150, 1_000)  # calls in a pod's window, among which a fault shows
QUIET = (0, 1, 3, 10)
LATE_SHARE = 0.8  # of the time, the latest report of a slow check is that it is late


class Loaded(Limited):
    """Pods of the image `patchy` fail a third of their calls."""

    traffic = BUSY[-1]
    slow_revisions = frozenset()  # under load, their checks are often late, but never for long

    def _is_patchy(self, pod):
        return self.application(pod.revision)["image"].startswith("patchy")

    def _count_failures(self, pod):
        pod.raising |= self._is_patchy(pod)
        if pod.down:
            super()._count_failures(pod)
        elif self.traffic and self._owned(pod):  # a sidecar's window ends at its last answer
            super()._count_failures(pod)
            one_in = 3 if self._is_patchy(pod) and not self.has_outage else 1
            pod.failed_calls = pod.failed_calls * self.traffic // (pod.calls * one_in)
            pod.calls, pod.failing_keys = self.traffic, min(pod.failing_keys, pod.failed_calls)

    def replies(self):
        found = super().replies()
        serving = filter(self._owned, self.pods.values())
        slow = (pod.name for pod in serving if pod.revision in self.slow_revisions)
        late = {
            name: replace(found.sidecars[name], failed_check="health check: no answer in time")
            for name in slow
            if name in found.sidecars and self.chance.random() < LATE_SHARE
        }
        return replace(found, sidecars={**found.sidecars, **late})
