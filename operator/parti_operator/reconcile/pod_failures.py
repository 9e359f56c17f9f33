"""Why pods are not made: quotas, webhooks, limit ranges, a missing service account.

The StatefulSet's controller tells that nowhere but in Events. They are read only while pods have
been missing for longer than it takes to make them, and not at every look.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from parti_operator import names
from parti_operator.kube.api import EVENT, KubeApi, KubeError, Object
from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import Observed, PodProblem

PATIENCE_S = 3.0
ASK_AGAIN_S = 10.0
_FAILED = "FailedCreate"
_OF_POD = re.compile(r"\bPod (\S+) in StatefulSet \S+ (?:failed error: )?(.*)", re.DOTALL)


@dataclass(slots=True)
class _Missing:
    """Pods of a cluster that were not there at the last look."""

    since_s: float
    asked_s: float | None = None
    refusals: Mapping[str, PodProblem] = field(default_factory=dict)


class RefusedPods:
    """Belongs to one running loop."""

    def __init__(self, kube: KubeApi) -> None:
        self._kube = kube
        self._missing: dict[ClusterKey, _Missing] = {}

    async def observe(self, observed: Observed) -> Mapping[str, PodProblem]:
        """The controller's words, by the name of the pod."""
        ref, stateful_set = observed.cluster.ref, observed.stateful_set
        key = ClusterKey(ref.namespace, ref.name)
        there = {pod.name for pod in observed.pods}
        wanted = range(stateful_set.replicas if stateful_set is not None else 0)
        missing = {names.pod(ref.name, ordinal) for ordinal in wanted} - there
        if not missing or stateful_set is None:
            self._missing.pop(key, None)
            return {}
        now_s = asyncio.get_running_loop().time()
        known = self._missing.setdefault(key, _Missing(now_s))
        due_s = known.since_s + PATIENCE_S
        if known.asked_s is not None:
            due_s = known.asked_s + ASK_AGAIN_S
        if now_s >= due_s:
            known.asked_s = now_s
            known.refusals = await self._ask(ref.namespace, stateful_set.uid)
        return {pod: why for pod, why in known.refusals.items() if pod in missing}

    def forget(self, key: ClusterKey) -> None:
        """There is no such PartiCluster any more."""
        self._missing.pop(key, None)

    async def _ask(self, namespace: str, uid: str) -> Mapping[str, PodProblem]:
        """Nothing is known without an answer, or the right to read Events."""
        try:
            events = await self._kube.list(EVENT, namespace, fields=f"involvedObject.uid={uid}")
        except KubeError:
            return {}
        return refusals(events)


def refusals(events: Iterable[Object]) -> dict[str, PodProblem]:
    """Of pods whose last Event is a refusal."""
    last: dict[str, PodProblem | None] = {}
    for event in sorted(events, key=_moment):
        found = _OF_POD.search(event.get("message") or "")
        if found is None:
            continue
        refused = event.get("reason") == _FAILED
        last[found[1]] = PodProblem(_FAILED, found[2]) if refused else None
    return {pod: problem for pod, problem in last.items() if problem is not None}


def _moment(event: Object) -> str:
    """Moments as the API server writes them are ordered as texts, but for their fractions."""
    times = (event.get("lastTimestamp"), event.get("eventTime"))
    made = event["metadata"].get("creationTimestamp")
    return max(str(moment or "")[:19] for moment in (*times, made))
