"""Suggest a remedy for a pod that does not run, from Kubernetes' reason and message. Pure."""

import re

from parti_operator import names
from parti_operator.observed import PodProblem, PodSeen
from parti_operator.plan.model.cluster_state import ClusterState

NODE_REMEDY = (
    "if nothing runs there any more, delete the node or taint it node.kubernetes.io/out-of-service"
)
# The scheduler's messages, in several versions, for a volume that other nodes cannot mount.
_TIED_VOLUME = re.compile(
    r"volume node affinity conflict|PersistentVolume's node affinity|nodeinfo not found"
    r"|satisfy plugin\(s\) \[VolumeBinding\]"
)
_NO_IMAGE = "InvalidImageName|ErrImageNeverPull|ImagePullBackOff"
_SIDECAR, _HOST = names.SIDECAR_CONTAINER, names.HOST_CONTAINER
# Patterns for the start of "container: reason: message", with their remedies. The first one counts.
_REMEDIES = {
    "FailedCreate.*violates PodSecurity": (
        "set these fields in the template's securityContext, of the pod or of each container"
    ),
    "FailedCreate.*(must specify|per Container|per Pod)": (
        "set these resources in the template, and for parti's own containers in sidecar.resources"
        " and entities.resources"
    ),
    "FailedCreate.*exceeded quota": "raise the quota, which sidecar.resources count towards",
    "FailedCreate.*serviceaccount .* not found": "create it, or correct serviceAccountName",
    ".*CreateContainerConfigError.*runAsNonRoot": (
        "pods may not run as root by default, and the image's user is root or not numeric. Set"
        " template.spec.securityContext.runAsUser to the numeric user ID, or set"
        " runAsNonRoot: false there to allow root"
    ),
    ".*CreateContainerConfigError.*breaks non-root policy": (
        "the container has runAsUser: 0, but the operator sets runAsNonRoot: true by default. Set"
        " runAsNonRoot: false in the securityContext of {container}"
    ),
    ".*CreateContainerConfigError": (
        "a ConfigMap or Secret that the container names may be missing"
    ),
    ".*CreateContainerError": "check the container's command and volumes",
    ".*RunContainerError": "check the container's command",
    f"({_SIDECAR}|{_HOST}): ({_NO_IMAGE})": (
        "build and push parti's own image, and name it in the chart's sidecarImage or in"
        " sidecar.image. A private registry needs template.spec.imagePullSecrets"
    ),
    f".*({_NO_IMAGE})": "check the name of the image, and template.spec.imagePullSecrets",
    f"{_SIDECAR}: .*OOMKilled": "raise the memory limit in sidecar.resources",
    f"{_HOST}: .*OOMKilled": "raise the memory limit in entities.resources",
    ".*OOMKilled": "raise the container's memory limit",
    ".*CrashLoopBackOff": "see its log: kubectl logs {pod} -c {container} --previous",
    "Unschedulable.*Insufficient ": (
        "add a node, or lower the requests in the template or in sidecar.resources"
    ),
    "Unschedulable.*persistentvolumeclaim .* not found": "create the claim that the pod mounts",
    "Unschedulable.*(free ports|anti-affinity|topology spread)": (
        "add a node, or let the template place several pods on one"
    ),
    "Unschedulable.*(taint|affinity/selector)": (
        "check the template's nodeSelector, affinity and tolerations"
    ),
    "NotScheduled": (
        "it waits for a volume, or the scheduler in template.spec.schedulerName does not run: see"
        " kubectl describe pod {pod}"
    ),
    "ContainerCreating": (
        "a volume, a mounted Secret or an image is missing, or a ReadWriteOnce volume is in use on"
        " another node: see kubectl describe pod {pod}"
    ),
    "NodeUnreachable": NODE_REMEDY,
    "PodNotReady": "its readiness probe fails: see kubectl describe pod {pod}",
}


def remedy(state: ClusterState, ordinal: int, problem: PodProblem) -> str:
    """Return what a user can do about the pod's problem, or "" if Kubernetes' message says all."""
    name, pod = state.pod_name(ordinal), state.pods.get(ordinal)
    if problem.reason == "PodNotReady" and pod is not None and pod.is_gated:
        return f"one of its readinessGates is not met: see kubectl describe pod {name}"
    if problem.reason == "ContainerCreating" and pod is not None and pod.initializing:
        return init_wait(pod)
    found = (text for start, text in _REMEDIES.items() if re.match(start, str(problem), re.DOTALL))
    text = next(found, "").format(pod=name, container=problem.container)
    if not _TIED_VOLUME.search(problem.message):
        return text
    # The scheduler lists why each node is unfit, so the volume's own node may only be full.
    tied = _of_tied_volume(state, ordinal)
    return f"{tied}. If that node still exists, {text}" if text else tied


def init_wait(pod: PodSeen) -> str:
    """Return which init container the pod waits for, and where to look."""
    name = pod.initializing
    return f"it waits for its init container {name}: see kubectl logs {pod.name} -c {name}"


def _of_tied_volume(state: ClusterState, ordinal: int) -> str:
    """Return the remedy for a volume on a lost node. It never risks the majority of the voters."""
    text = "a volume ties the pod to one node or zone"
    claim, member = state.claim(ordinal), state.member_at(ordinal)
    if state.exists and (state.view is None or (member and not state.keeps_quorum_without(member))):
        return f"{text}. Keep its claims, because the other voters are not known to be a majority"
    text += ". If that node is gone for good, delete the claims of its volumes and then the pod"
    if claim is None:
        return text
    objects = f"pvc/{claim.name} pod/{state.pod_name(ordinal)}"
    return (
        f"{text}, for parti's own volume with `kubectl -n {state.ref.namespace} delete {objects}`"
    )
