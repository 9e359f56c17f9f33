"""Pods that do not run: the worst one's reason, and what a person can do about it. Pure.

Kubernetes' own words become the reason of the conditions `Ready` and `Degraded`, so that `kubectl
get particluster -o yaml` says what `kubectl get pods` says. What needs a person at once counts as
worse than what the next minute may cure.
"""

from __future__ import annotations

from dataclasses import dataclass

from parti_operator.observed import NodeState, PodProblem, PodSeen
from parti_operator.plan.model.cluster_state import ClusterState

LISTED_MAX = 3  # in one message; the others are counted
# How long ordinary work may take: the kubelet gives no reason while it waits for a volume or a
# network, a pod waits for its disk or for a node that an autoscaler brings, a probe for its answer.
CREATING_MS_MAX = 120_000

# The gravest first; what is not named here comes before the last one.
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
_MILDEST = "Unschedulable"
_RUNS_AS_ROOT = "runAsNonRoot"  # in the kubelet's message
_ROOT_ADVICE = (
    "pods do not run as root by default; the image does, or names its user by a word. Set"
    " template.spec.securityContext.runAsUser to the user's number, or runAsNonRoot: false beside"
    " it to allow root"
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
    "PodNotReady": "its readiness probe fails: kubectl describe pod {pod} says more",
    "ContainerCreating": "a volume or an image is missing: kubectl describe pod {pod} says more",
    "CrashLoopBackOff": "its log says why: kubectl logs {pod} -c {container} --previous",
}


@dataclass(frozen=True, slots=True)
class FailingPod:
    """A pod that is wanted and does not run."""

    name: str
    problem: PodProblem

    @property
    def headline(self) -> str:
        """What it is, without words that change from one attempt to the next."""
        parts = (self.name, self.problem.container, self.problem.reason)
        return " ".join(part for part in parts if part)

    @property
    def text(self) -> str:
        """Everything for a person, what to do included."""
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
    """The worst first, then by ordinal."""
    refused = state.observed.refused_pods
    absent = (state.pod_name(o) for o in range(state.want) if o not in state.pods)
    found = [FailingPod(name, refused[name]) for name in absent if name in refused]
    found += [
        FailingPod(pod.name, problem)
        for pod in state.desired_pods
        if (problem := _pod_problem(state, pod)) is not None
    ]
    return sorted(found, key=lambda each: _severity(each.problem))


def _pod_problem(state: ClusterState, pod: PodSeen) -> PodProblem | None:
    """What will not pass by itself in a moment."""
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
    # Pods of a new node may be known before it; those of one that went are told to go.
    healthy = not pod.deleting if node is None else node.state is NodeState.READY
    if healthy:
        return None
    return PodProblem(
        "NodeUnreachable", f"node {pod.node} {'does not answer' if node else 'is gone'}"
    )


def _lasts(state: ClusterState, since: str) -> bool:
    """Without a moment it needs a person at once."""
    return not since or state.since_ms(since) >= CREATING_MS_MAX


def listed(failing: list[FailingPod]) -> str:
    """A message about them all."""
    texts = [each.text for each in failing[:LISTED_MAX]]
    more = len(failing) - len(texts)
    return "; ".join([*texts, f"and {more} pods more"] if more else texts)


def _severity(problem: PodProblem) -> int:
    if problem.reason in _SEVERITY:
        return _SEVERITY.index(problem.reason)
    return len(_SEVERITY) + (problem.reason == _MILDEST)
