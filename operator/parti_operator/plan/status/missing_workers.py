"""Report the pods that are ready without a worker, and lost workers. Pure.

Readiness shows neither: a pod stays ready while its worker is frozen, and a crashed container
is ready again within seconds.

Only a worker that was lost degrades the cluster, and only until its container has restarted. Any
other pod without a worker may be loading, or may be meant to have none. It gets a warning, so that
it fails no pipeline that waits for the conditions.
"""

from collections import Counter
from collections.abc import Iterator

from parti_common.text.problems import confined_text
from parti_operator.names import EventReason
from parti_operator.observed import PodSeen, WorkerHistory
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import workers_exist
from parti_operator.plan.model.pod_problems import CREATING_MS_MAX, LISTED_MAX, some_of
from parti_operator.plan.model.timestamps import read_ms
from parti_operator.plan.model.values import Event

# A container can restart this long before its sidecar finds that an HTTP server has gone.
NOTICED_WITHIN_MS = 30_000
# A loss yields its Event in every pass for this long, and the recorder drops the repeats.
EVENT_MS = 120_000
# Losses are compared for this long, which covers Kubernetes' longest backoff between restarts.
COMPARED_MS = 600_000

_RUNBOOK = "see the runbook PartiWorkersCrash"


def confined_partitions(state: ClusterState) -> str:
    """Return a message that names the partitions which keep killing a worker, or ""."""
    command = f"kubectl parti move {state.ref.name}"
    texts = [
        f"in {member.name}, {confined_text(partition, cause, command)}"
        for member in state.members.values()
        for partition, cause in member.confined
    ]
    runbook = ["see the runbook PartiPartitionConfined"] if texts else []
    return "; ".join([*texts[:LISTED_MAX], *runbook])


def frozen_workers(state: ClusterState) -> str:
    """Return a message that names the ready pods whose worker is frozen, or ""."""
    pods = [pod.name for pod in _without_worker(state) if _history(state, pod).frozen]
    if not pods:
        return ""
    return (
        f"the worker is frozen, or its event loop is blocked, in {some_of(pods)}: delete the pod,"
        " or let a liveness probe on /handlerz?frozen=true restart the application"
    )


def lost_workers(state: ClusterState) -> str:
    """Return a message that names the ready pods whose lost worker nothing restarts, or ""."""
    pods = [pod.name for pod in _without_worker(state) if _stays_lost(state, pod)]
    if not pods:
        return ""
    return (
        f"the worker was lost, and its container has not restarted, in {some_of(pods)}: read the"
        " application's log, and delete the pod"
    )


def missing_worker_warnings(state: ClusterState) -> list[str]:
    """Return the warnings about missing and lost workers for `status.warnings`."""
    checks = (_long_without_worker, _common_loads)
    return [text for check in checks if (text := check(state))]


def worker_events(state: ClusterState) -> Iterator[Event]:
    """Yield Events for the latest losses, and for the warnings that the status lacks."""
    for pod in _lost_within(state, EVENT_MS)[:LISTED_MAX]:
        yield Event(EventReason.WORKER_LOST, _loss_text(state, pod), warning=True)
    warnings = {
        EventReason.WORKER_MISSING: _long_without_worker(state),
        EventReason.WORKER_LOST: _common_loads(state),
    }
    for reason, text in warnings.items():
        if text and text not in state.status.get("warnings", ()):
            yield Event(reason, text, warning=True)


def _history(state: ClusterState, pod: PodSeen) -> WorkerHistory:
    sidecar = state.sidecar(pod)
    return sidecar.worker_history if sidecar is not None else WorkerHistory()


def _without_worker(state: ClusterState) -> Iterator[PodSeen]:
    """Yield the ready pods whose member is alive and has no worker, even after the grace period."""
    for pod in state.desired_pods:
        member, sidecar = state.member_at(pod.ordinal), state.sidecar(pod)
        if member is None or member.ready or member.draining or not state.is_alive(member):
            continue
        # A member that has failed over also counts as not ready, but has a worker.
        if state.is_ready(pod.ordinal) and not (sidecar and sidecar.unhealthy):
            yield pod


def _has_restarted(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether a container of the pod has restarted with or after the latest loss."""
    since_ms = _history(state, pod).lost_unix_ms - NOTICED_WITHIN_MS
    return bool(pod.last_exit) and read_ms(pod.launched, state.now_ms) >= since_ms


def _stays_lost(state: ClusterState, pod: PodSeen) -> bool:
    history = _history(state, pod)
    return history.lost and not history.frozen and not _has_restarted(state, pod)


def _long_without_worker(state: ClusterState) -> str:
    """Return a warning about the other pods that have had no worker for two minutes, or ""."""
    pods = [pod.name for pod in _without_worker(state) if _is_overdue(state, pod)]
    if not pods or not workers_exist(state):
        return ""
    return (
        f"no worker has been attached for two minutes in {some_of(pods)}, so other pods serve all"
        " partitions: unless the application is still loading, read its log"
    )


def _is_overdue(state: ClusterState, pod: PodSeen) -> bool:
    history = _history(state, pod)
    if state.sidecar(pod) is None or history.attached or history.frozen or _stays_lost(state, pod):
        return False
    began_ms = max(read_ms(pod.ready_since, state.now_ms), history.left_unix_ms)
    return state.now_ms - began_ms >= CREATING_MS_MAX


def _lost_within(state: ClusterState, time_ms: int) -> list[PodSeen]:
    """Return the pods that have lost a worker within this time, the latest loss first."""
    lost_ms = {pod.name: _history(state, pod).lost_unix_ms for pod in state.desired_pods}
    recent = (pod for pod in state.desired_pods if state.now_ms - lost_ms[pod.name] < time_ms)
    return sorted((pod for pod in recent if not pod.deleting), key=lambda pod: -lost_ms[pod.name])


def _loss_text(state: ClusterState, pod: PodSeen) -> str:
    history = _history(state, pod)
    loading = f" while it was loading {_partitions(history.loading)}" if history.loading else ""
    loss = f"{pod.name} lost its worker{loading}: {history.cause}"
    if not _has_restarted(state, pod):
        return f"{loss}; {_RUNBOOK}"
    # An earlier pass may have reported this loss, so this Event must not read like another one.
    return f"a container restarted after {loss}. Container {pod.last_exit}; {_RUNBOOK}"


def _common_loads(state: ClusterState) -> str:
    """Return a warning about the partitions that most lost workers were loading, or ""."""
    loads = {pod.name: _history(state, pod).loading for pod in _lost_within(state, COMPARED_MS)}
    counts = Counter(partition for loading in loads.values() for partition in loading)
    most = max(counts.values(), default=0)
    if most <= 1:
        return ""
    common = {partition for partition, count in counts.items() if count == most}
    pods = sorted(name for name, loading in loads.items() if not common.isdisjoint(loading))
    return (
        f"the workers of {some_of(pods)} were lost while they were loading"
        f" {_partitions(tuple(sorted(common)))}, which may be the cause: {_RUNBOOK}"
    )


def _partitions(numbers: tuple[int, ...]) -> str:
    return f"partition {numbers[0]}" if len(numbers) == 1 else f"partitions {some_of(numbers, 64)}"
