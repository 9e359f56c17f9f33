"""Find the pods that are not running, rank them, and suggest a remedy for each. Pure.

Kubernetes' own reasons become those of the Ready and Degraded conditions, so they match `kubectl
get pods`. A problem that needs a user ranks above one that may resolve itself.
"""

from __future__ import annotations

from dataclasses import dataclass

from parti_operator.observed import NodeState, PodProblem, PodSeen
from parti_operator.plan.model.cluster_state import ClusterState

LISTED_MAX = 3  # pods to list in one message; the rest are only counted
# How long normal waits may last before they are reported: for a volume, the network, a node from
# the autoscaler, or a readiness probe.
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
_RUNS_AS_ROOT = "runAsNonRoot"  # appears in the kubelet's message
_ROOT_ADVICE = (
    "pods may not run as root by default, and the image's user is root or not numeric. Set"
    " template.spec.securityContext.runAsUser to the numeric user ID, or set"
    " runAsNonRoot: false there to allow root"
)
_IMAGE_ADVICE = "check the name of the image, and template.spec.imagePullSecrets"
_ADVICE = {
    "CreateContainerConfigError": "a ConfigMap or Secret that the container names may be missing",
    "CreateContainerError": "check the container's command and volumes",
    "RunContainerError": "check the container's command",
    "InvalidImageName": _IMAGE_ADVICE,
    "ErrImageNeverPull": _IMAGE_ADVICE,
    "ImagePullBackOff": _IMAGE_ADVICE,
    "NodeUnreachable": "if nothing runs there any more, delete the node or taint it"
    " node.kubernetes.io/out-of-service",
    "PodNotReady": "its readiness probe fails: see kubectl describe pod {pod}",
    "ContainerCreating": "a volume or an image is missing: see kubectl describe pod {pod}",
    "CrashLoopBackOff": "see its log: kubectl logs {pod} -c {container} --previous",
}


@dataclass(frozen=True, slots=True)
class FailingPod:
    """A desired pod that is not running, with its problem."""

    name: str
    problem: PodProblem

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

    @property
    def advice(self) -> str:
        problem = self.problem
        if _RUNS_AS_ROOT in problem.message:
            return _ROOT_ADVICE
        advice = _ADVICE.get(problem.reason, "")
        return advice.format(pod=self.name, container=problem.container)


def failing_pods(state: ClusterState) -> list[FailingPod]:
    """Return the desired pods whose failure Kubernetes reports, by severity, then by ordinal.

    This is one case of `pod_health.failure`, which defines a failing pod.
    """
    problems = {o: lasting_problem(state, o) for o in range(state.want)}
    found = [FailingPod(state.pod_name(o), each) for o, each in problems.items() if each]
    return sorted(found, key=lambda each: _severity(each.problem))


def lasting_problem(state: ClusterState, ordinal: int) -> PodProblem | None:
    """Return the pod's problem, or None if it has none or may still be starting normally."""
    pod = state.pods.get(ordinal)
    if pod is None:
        return state.observed.refused_pods.get(state.pod_name(ordinal))
    lost = _on_lost_node(state, pod)
    if lost is not None or pod.deleting:
        return lost
    if pod.problem is not None:
        return pod.problem if _lasts(state, pod.problem.since) else None
    if pod.creating_since and _lasts(state, pod.creating_since):
        return PodProblem("ContainerCreating", f"since {pod.creating_since}")
    if pod.unready_since and _lasts(state, pod.unready_since):
        return PodProblem("PodNotReady", f"since {pod.unready_since}")
    return None


def _on_lost_node(state: ClusterState, pod: PodSeen) -> PodProblem | None:
    nodes = state.observed.nodes
    if nodes is None or not pod.node or pod.ready:
        return None
    node = nodes.get(pod.node)
    # A new node may reach the cache after its pods; pods of a deleted node are terminating.
    healthy = not pod.deleting if node is None else node.state is NodeState.READY
    if healthy:
        return None
    return PodProblem(
        "NodeUnreachable", f"node {pod.node} {'does not answer' if node else 'is gone'}"
    )


def _lasts(state: ClusterState, since: str) -> bool:
    """Return whether a problem is old enough to report; one without a start time always is."""
    return not since or state.since_ms(since) >= CREATING_MS_MAX


def listed(failing: list[FailingPod]) -> str:
    """Return one message that describes the first few failing pods and counts the rest."""
    texts = [each.text for each in failing[:LISTED_MAX]]
    more = len(failing) - len(texts)
    return "; ".join([*texts, f"and {more} more pods"] if more else texts)


def _severity(problem: PodProblem) -> int:
    if problem.reason in _SEVERITY:
        return _SEVERITY.index(problem.reason)
    return len(_SEVERITY) + (problem.reason == UNSCHEDULABLE)
