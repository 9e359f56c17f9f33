"""Find the pods that are not running, and rank them. Pure.

Kubernetes' own reasons become those of the Ready and Degraded conditions, so they match `kubectl
get pods`. A problem that needs a user ranks above one that may resolve itself.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from parti_common.text.listing import first_of
from parti_operator.observed import NodeState, PodProblem, PodSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_remedies import remedy

LISTED_MAX = 3  # pods to list in one message; the rest are only counted
NAMED_MAX = 20  # the same for bare names
# How long normal waits may last before they are reported: for a volume, the network, a node from
# the autoscaler, or a readiness probe. A release also waits that long for an image or a Secret.
CREATING_MS_MAX = 120_000

# Reasons, most severe first. Unlisted reasons come next, and `UNSCHEDULABLE` last.
_SEVERITY = (
    "FailedCreate",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
    "InvalidImageName",
    "ErrImageNeverPull",
    "ImagePullBackOff",
    "CrashLoopBackOff",
)
UNSCHEDULABLE = "Unschedulable"


@dataclass(frozen=True, slots=True)
class FailingPod:
    """A desired pod that is not running, with its problem."""

    name: str
    problem: PodProblem
    advice: str

    @property
    def headline(self) -> str:
        """The pod, container and reason, without the message that changes between retries."""
        parts = (self.name, self.problem.container, self.problem.reason)
        return " ".join(part for part in parts if part)

    @property
    def text(self) -> str:
        """The full message for users: headline, Kubernetes' message and the suggested remedy."""
        parts = (self.headline, self.problem.message, self.advice)
        return ": ".join(part for part in parts if part)


def failing_pods(state: ClusterState) -> list[FailingPod]:
    """Return the desired pods whose failure Kubernetes reports, by severity, then by ordinal.

    This is one case of `pod_health.failure`, which defines a failing pod.
    """
    problems = {o: lasting_problem(state, o) for o in range(state.want)}
    found = [
        FailingPod(state.pod_name(o), each, remedy(state, o, each))
        for o, each in problems.items()
        if each
    ]
    return sorted(found, key=lambda each: _severity(each.problem))


def lasting_problem(state: ClusterState, ordinal: int) -> PodProblem | None:
    """Return the pod's problem, or None if it has none or may still be starting normally."""
    pod = state.pods.get(ordinal)
    if pod is None:
        return state.observed.refused_pods.get(state.pod_name(ordinal))
    lost = on_lost_node(state, pod)
    if lost is not None or pod.deleting:
        return lost
    if pod.problem is not None:
        return pod.problem if _lasts(state, pod.problem.since) else None
    is_starting = bool(pod.launched) and not _lasts(state, pod.launched, state.spec.start_ms)
    waits = {
        "NotScheduled": pod.unscheduled_since,
        "ContainerCreating": "" if _runs_own_init(state, pod) else pod.creating_since,
        "PodNotReady": "" if is_starting else pod.unready_since,
    }
    lasting = ((reason, since) for reason, since in waits.items() if since and _lasts(state, since))
    return next((PodProblem(reason, f"since {since}") for reason, since in lasting), None)


def _runs_own_init(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether the pod waits for an init container of the template, such as a migration.

    That may take any time, even if a webhook has moved it before the sidecar.
    """
    given = state.spec.template["spec"].get("initContainers") or ()
    return any(each.get("name") == pod.initializing for each in given)


def is_awaited(state: ClusterState, problem: PodProblem) -> bool:
    """Return whether what the pod lacks may still arrive in time."""
    return not _lasts(state, problem.awaited_since)


def on_lost_node(state: ClusterState, pod: PodSeen) -> PodProblem | None:
    """Return the problem of a pod whose node is gone or does not answer, else None."""
    nodes = state.observed.nodes
    if not pod.node or pod.ready:
        return None
    if nodes is None:
        text = f"node {pod.node} does not answer"
        # A pod that was unready before its node died shows that only by outliving its grace period.
        is_left = bool(pod.ends_by) and _lasts(state, pod.ends_by)
        return PodProblem("NodeUnreachable", text) if pod.node_is_silent or is_left else None
    node = nodes.get(pod.node)
    # A new node may reach the cache after its pods; pods of a deleted node are terminating.
    healthy = not pod.deleting if node is None else node.state is NodeState.READY
    if healthy:
        return None
    return PodProblem(
        "NodeUnreachable", f"node {pod.node} {'does not answer' if node else 'is gone'}"
    )


def _lasts(state: ClusterState, since: str, extra_ms: int = 0) -> bool:
    """Return whether a problem is old enough to report; one without a start time always is."""
    return not since or state.since_ms(since) >= CREATING_MS_MAX + extra_ms


def listed(failing: list[FailingPod]) -> str:
    """Return one message that describes the first few failing pods and counts the rest."""
    texts = [each.text for each in failing[:LISTED_MAX]]
    more = len(failing) - len(texts)
    return "; ".join([*texts, f"and {more} more pods"] if more else texts)


def some_of(names: Sequence[object], most: int = NAMED_MAX) -> str:
    """Return the first names, separated by commas, and the number of the others."""
    return first_of(names, most)


def _severity(problem: PodProblem) -> int:
    if problem.reason in _SEVERITY:
        return _SEVERITY.index(problem.reason)
    return len(_SEVERITY) + (problem.reason == UNSCHEDULABLE)
