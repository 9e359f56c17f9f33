"""Find out why pods are not created: quotas, webhooks, limit ranges, a missing service account.

The StatefulSet controller reports these failures only in Events. They are read once pods have been
missing for `PATIENCE_S`, and then at most every `ASK_AGAIN_S`.
"""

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
_MESSAGE_CHARS_MAX = 8_000  # an Event may have a megabyte, which takes minutes to search
_FAILED = "FailedCreate"
_OF_POD = re.compile(r"\bPod (\S+) in StatefulSet \S+ (?:failed error: )?(.*)", re.DOTALL)
# Refusals that may end by themselves: a webhook is down, or a service account is yet to be created.
_AWAITED = re.compile(r'failed calling webhook|serviceaccount ".*" not found')


@dataclass(slots=True)
class _Missing:
    """Since when a cluster has had missing pods, and the creation errors last read."""

    since_s: float
    asked_s: float | None = None
    refusals: Mapping[str, PodProblem] = field(default_factory=dict)
    failure: str = ""  # why the last read failed


class RefusedPods:
    """Reads and caches the errors of pods that the StatefulSet controller cannot create."""

    def __init__(self, kube: KubeApi) -> None:
        self._kube = kube
        self._missing: dict[ClusterKey, _Missing] = {}

    async def observe(self, observed: Observed) -> tuple[Mapping[str, PodProblem], str]:
        """Return the last known creation error of each missing pod by name, and any read error."""
        ref, stateful_set = observed.cluster.ref, observed.stateful_set
        key = ClusterKey(ref.namespace, ref.name)
        there = {pod.name for pod in observed.pods}
        wanted = range(stateful_set.replicas if stateful_set is not None else 0)
        missing = {names.pod(ref.name, ordinal) for ordinal in wanted} - there
        if not missing or stateful_set is None:
            self._missing.pop(key, None)
            return {}, ""
        now_s = asyncio.get_running_loop().time()
        known = self._missing.setdefault(key, _Missing(now_s))
        due_s = known.since_s + PATIENCE_S
        if known.asked_s is not None:
            due_s = known.asked_s + ASK_AGAIN_S
        if now_s >= due_s:
            known.asked_s = now_s
            await self._ask(known, ref.namespace, stateful_set.uid)
        return {pod: why for pod, why in known.refusals.items() if pod in missing}, known.failure

    def forget(self, key: ClusterKey) -> None:
        """Drop the state of a deleted PartiCluster."""
        self._missing.pop(key, None)

    async def _ask(self, known: _Missing, namespace: str, uid: str) -> None:
        """Update the creation errors from the StatefulSet's Events; keep them if that fails."""
        try:
            events = await self._kube.list(EVENT, namespace, fields=f"involvedObject.uid={uid}")
        except KubeError as error:
            known.failure = f"cannot read why pods are not created: {error}"
        else:
            known.refusals, known.failure = refusals(events), ""


def refusals(events: Iterable[Object]) -> dict[str, PodProblem]:
    """Return the error of each pod whose latest Event is `FailedCreate`, by pod name."""
    last: dict[str, PodProblem | None] = {}
    for event in sorted(events, key=_moment):
        found = _OF_POD.search((event.get("message") or "")[:_MESSAGE_CHARS_MAX])
        if found is None:
            continue
        refused = event.get("reason") == _FAILED
        since = (event.get("firstTimestamp") or "") if _AWAITED.search(found[2]) else ""
        last[found[1]] = PodProblem(_FAILED, found[2], awaited_since=since) if refused else None
    return {pod: problem for pod, problem in last.items() if problem is not None}


def _moment(event: Object) -> str:
    """Return the Event's latest timestamp, cut to whole seconds so that it sorts as text."""
    times = (event.get("lastTimestamp"), event.get("eventTime"))
    made = event["metadata"].get("creationTimestamp")
    return max(str(moment or "")[:19] for moment in (*times, made))
