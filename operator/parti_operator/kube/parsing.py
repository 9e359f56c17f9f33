"""Convert Kubernetes objects to the values that the planner reads. Pure.

Trimmed objects from the cache and live objects give the same values. A missing field gets its
Kubernetes default and is never an error, since a new object has no status yet.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from parti_operator import names
from parti_operator.children import tls_secret_of, tls_secret_of_pod, written_mode
from parti_operator.children.common_metadata import recorded
from parti_operator.kube.api import (
    CONFIG_MAP,
    CRON_JOB,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    POD_MONITOR,
    SERVICE,
    STATEFUL_SET,
    Kind,
    Object,
)
from parti_operator.observed import (
    ChildKey,
    ClaimSeen,
    NodeSeen,
    NodeState,
    PodProblem,
    PodSeen,
    PolicySeen,
    ServiceSeen,
    StatefulSetSeen,
    TlsMode,
)
from parti_operator.spec import ChildNames
from parti_operator.spec.server_rules import routes_of

_OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"
_REVISION_LABEL: Final = "controller-revision-hash"
_ZONE_LABEL: Final = "topology.kubernetes.io/zone"
HOSTNAME_LABEL: Final = "kubernetes.io/hostname"
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_PROVISIONER: Final = "volume.kubernetes.io/storage-provisioner"
# Waiting reasons that are part of a normal container start.
_STARTING: Final = frozenset({"ContainerCreating", "PodInitializing"})
# Pod conditions that turn False when the containers have to be created again.
_OF_CREATION: Final = ("PodReadyToStartContainers", "Ready")
_OWN_CONTAINERS: Final = (names.SIDECAR_CONTAINER, names.HOST_CONTAINER)
_CRASHING: Final = "CrashLoopBackOff"
# The kubelet alternates between ErrImagePull and ImagePullBackOff while it retries. Report both as
# the latter, so that the status stays stable.
_ALIASES: Final = {"ErrImagePull": "ImagePullBackOff"}
_GATED: Final = "ReadinessGatesNotReady"
# The kubelet's messages for a Secret or ConfigMap, or one of its keys, that does not exist.
_ABSENT: Final = re.compile(r'^(secret|configmap) ".*" not found|^couldn\'t find key ')


def possible_children(cluster: str, chosen: ChildNames) -> tuple[tuple[Kind, str], ...]:
    """Return the kind and name of every possible child, except hash-named ConfigMaps."""
    return (
        (CONFIG_MAP, names.config_map(cluster)),
        (CONFIG_MAP, names.tls_mode(cluster)),
        (SERVICE, names.headless_service(cluster)),
        (SERVICE, chosen.service),
        (DISRUPTION_BUDGET, chosen.disruption_budget),
        (NETWORK_POLICY, chosen.network_policy),
        (POD_MONITOR, chosen.pod_monitor),
        (CRON_JOB, names.backup_job(cluster)),
        (STATEFUL_SET, names.stateful_set(cluster)),
    )


def accepts_tls(cluster: str, found: Iterable[tuple[Kind, Object]]) -> bool:
    """Return whether to dial members with TLS: always, unless the written mode is `accept`.

    In `accept`, all members allow plaintext. A deleted mode ConfigMap does not change their mode,
    so it does not count as `accept`.
    """
    name = names.tls_mode(cluster)
    modes = (
        written_mode(object_)
        for kind, object_ in found
        if kind == CONFIG_MAP and object_["metadata"]["name"] == name
    )
    return next(modes, "") != TlsMode.ACCEPT


def mounted_secret(
    stateful_set: Object | None, pods: Iterable[Object], *, in_use: bool
) -> str | None:
    """Return the name of the Secret with the members' certificate, as in `TlsSeen.mounted`.

    While TLS is `in_use` and the pods agree, they are authoritative, even if a user has edited the
    StatefulSet.
    """
    of_pods = {tls_secret_of_pod(pod) for pod in pods}
    agreed = len(of_pods) == 1 and "" not in of_pods
    if stateful_set is None or (agreed and in_use):
        return max(of_pods, default=None)
    return tls_secret_of(stateful_set)


def is_config_map(cluster: str, name: str) -> bool:
    """Return whether `name` is one of the cluster's hash-named settings ConfigMaps."""
    return name.startswith(f"{names.config_map(cluster)}-")


def is_controlled_by(object_: Mapping[str, Any], uid: str) -> bool:
    """Return whether the object's controlling owner has this UID."""
    owners = object_["metadata"].get("ownerReferences") or ()
    return any(owner.get("controller") and owner["uid"] == uid for owner in owners)


def is_orphan(object_: Mapping[str, Any]) -> bool:
    """Return whether the operator built this object for a PartiCluster that no longer owns it.

    Backup tools restore objects without their owners, and `--cascade=orphan` leaves them so.
    """
    metadata = object_["metadata"]
    return (
        not metadata.get("ownerReferences")
        and (metadata.get("labels") or {}).get(names.MANAGED_BY_LABEL) == names.OPERATOR
        and names.SPEC_HASH_ANNOTATION in (metadata.get("annotations") or {})
    )


def is_child_of(object_: Mapping[str, Any], cluster: str, uid: str) -> bool:
    """Return whether the PartiCluster controls the object, or adopts it with its next write."""
    labelled = (object_["metadata"].get("labels") or {}).get(names.CLUSTER_LABEL) == cluster
    return is_controlled_by(object_, uid) or (labelled and is_orphan(object_))


def sort_children(
    uid: str, found: Iterable[tuple[Kind, Object]], cluster: str = ""
) -> tuple[dict[ChildKey, Object], tuple[ChildKey, ...]]:
    """Split objects into the children of the PartiCluster `uid` and the keys of all others.

    Orphans of an earlier PartiCluster named `cluster` count as children.
    """
    own: dict[ChildKey, Object] = {}
    foreign: list[ChildKey] = []
    for kind, object_ in found:
        key = ChildKey(kind.name, object_["metadata"]["name"])
        if is_child_of(object_, cluster, uid):
            own[key] = object_
        else:
            foreign.append(key)
    return own, tuple(foreign)


def stateful_set_seen(object_: Mapping[str, Any]) -> StatefulSetSeen:
    """Convert a StatefulSet. `update_revision` is "" until its status covers the newest spec."""
    metadata, spec, status = object_["metadata"], object_["spec"], object_.get("status") or {}
    is_current = status.get("observedGeneration", 0) >= metadata.get("generation", 0)
    claims = spec.get("volumeClaimTemplates")
    return StatefulSetSeen(
        uid=metadata["uid"],
        resource_version=metadata["resourceVersion"],
        replicas=spec.get("replicas", 1),
        update_revision=status.get("updateRevision", "") if is_current else "",
        claim_size=_claim_size(spec),
        claim_cluster_id=_claim_cluster_id(spec),
        current_revision=status.get("currentRevision", ""),
        falls_back=(spec.get("updateStrategy") or {}).get("type") == "RollingUpdate",
        claim_metadata=recorded(claims[0]["metadata"] if claims else {}),
    )


def pod_seen(object_: Mapping[str, Any]) -> PodSeen:
    metadata, status = object_["metadata"], object_.get("status") or {}
    labels = metadata.get("labels") or {}
    node = (object_.get("spec") or {}).get("nodeName") or ""
    ready = _condition(status, "Ready")
    is_overruled = ready.get("status") == "False" and _holds(status, "ContainersReady")
    return PodSeen(
        name=metadata["name"],
        uid=metadata["uid"],
        ordinal=names.ordinal(metadata["name"]),
        revision=labels.get(_REVISION_LABEL, ""),
        config_hash=(metadata.get("annotations") or {}).get(names.CONFIG_HASH_ANNOTATION, ""),
        node=node,
        ready=_holds(status, "Ready"),
        deleting="deletionTimestamp" in metadata,
        labels=labels,
        problem=_pod_problem(status),
        creating_since=_creating_since(status) if _is_creating(status) else "",
        unready_since=_unready_since(status),
        sidecar_exit_code=_sidecar_exit_code(status),
        application_runs=_application_runs(status),
        ready_since=_ready_since(status),
        last_exit=_last_exit(status),
        launched=_launched(status),
        unscheduled_since="" if node else metadata.get("creationTimestamp") or "",
        node_is_silent=is_overruled and ready.get("reason") != _GATED,
        ends_by=metadata.get("deletionTimestamp") or "",
        is_gated=is_overruled and ready.get("reason") == _GATED,
        initializing=_initializing(object_.get("spec") or {}, status),
        gateway_routes=routes_of(object_.get("spec") or {}),
    )


def is_pending(object_: Mapping[str, Any]) -> bool:
    """Return whether the pod is in the Pending phase, with no container started yet."""
    return (object_.get("status") or {}).get("phase") == "Pending"


def pod_address(object_: Mapping[str, Any], port: int) -> str:
    """Return the pod's `ip:port`, or "" if it has no IP address or has terminated."""
    status = object_.get("status") or {}
    address = status.get("podIP") or ""
    if not address or status.get("phase") in ("Succeeded", "Failed"):
        return ""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def claim_seen(
    cluster: str, object_: Mapping[str, Any], stateful_set: str = ""
) -> ClaimSeen | None:
    """Convert a member's data claim; return None for other claims with the cluster's label.

    A claim owned by a StatefulSet other than the current one (UID `stateful_set`) counts as
    deleting, because the garbage collector is about to remove it.
    """
    metadata = object_["metadata"]
    name = metadata["name"]
    ordinal = names.ordinal(name)
    if ordinal < 0 or name != names.data_claim(cluster, ordinal):
        return None
    requests = (object_["spec"].get("resources") or {}).get("requests") or {}
    owners = metadata.get("ownerReferences") or ()
    sets = {owner["uid"] for owner in owners if owner["kind"] == STATEFUL_SET.name}
    return ClaimSeen(
        name=name,
        uid=metadata["uid"],
        ordinal=ordinal,
        cluster_id=(metadata.get("labels") or {}).get(names.CLUSTER_ID_LABEL, ""),
        size=requests.get("storage", ""),
        node=(metadata.get("annotations") or {}).get(_SELECTED_NODE, ""),
        volume=object_["spec"].get("volumeName", ""),
        bound=(object_.get("status") or {}).get("phase") == "Bound",
        deleting="deletionTimestamp" in metadata or bool(sets - {stateful_set}),
        labels=metadata.get("labels") or {},
        annotations=metadata.get("annotations") or {},
        storage_class=object_["spec"].get("storageClassName"),
        provisioner=(metadata.get("annotations") or {}).get(_PROVISIONER, ""),
    )


def service_seen(object_: Mapping[str, Any]) -> ServiceSeen:
    spec = object_["spec"]
    ports = (port for port in spec.get("ports") or () if port.get("protocol", "TCP") == "TCP")
    targets = tuple(port.get("targetPort") or port["port"] for port in ports)
    return ServiceSeen(object_["metadata"]["name"], spec.get("selector") or {}, targets)


def policy_seen(object_: Mapping[str, Any]) -> PolicySeen:
    spec = object_["spec"]
    restricts_ingress = "Ingress" in (spec.get("policyTypes") or ("Ingress",))
    return PolicySeen(object_["metadata"]["name"], spec.get("podSelector") or {}, restricts_ingress)


def is_local_to(volume: Mapping[str, Any], node: str) -> bool:
    """Return whether a PersistentVolume's node affinity restricts it to `node`."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required") or {}
    terms: list[Mapping[str, Any]] = required.get("nodeSelectorTerms") or []
    return bool(terms) and all(_names_only(term, node) for term in terms)


def _names_only(term: Mapping[str, Any], node: str) -> bool:
    rows = [*(term.get("matchExpressions") or ()), *(term.get("matchFields") or ())]
    return any(row["operator"] == "In" and row.get("values") == [node] for row in rows)


def only_host(volume: Mapping[str, Any]) -> str:
    """Return the `kubernetes.io/hostname` of the only node that can use a PersistentVolume.

    Return "" if several nodes may use it. The label usually, but not always, equals the node name.
    """
    required = (volume["spec"].get("nodeAffinity") or {}).get("required") or {}
    hosts = [_host(term) for term in required.get("nodeSelectorTerms") or ()]
    return hosts[0] if len(set(hosts)) == 1 else ""


def _host(term: Mapping[str, Any]) -> str:
    for row in term.get("matchExpressions") or ():
        values: list[str] = row.get("values") or []
        if row["key"] == HOSTNAME_LABEL and row["operator"] == "In" and len(values) == 1:
            return values[0]
    return ""


def node_seen(object_: Mapping[str, Any]) -> NodeSeen:
    metadata = object_["metadata"]
    labels = metadata.get("labels") or {}
    zone, taints = labels.get(_ZONE_LABEL, ""), (object_.get("spec") or {}).get("taints") or ()
    return NodeSeen(metadata["name"], _node_state(object_), zone, labels, tuple(taints))


def _node_state(object_: Mapping[str, Any]) -> NodeState:
    taints = (object_.get("spec") or {}).get("taints") or ()
    if any(taint.get("key") == _OUT_OF_SERVICE for taint in taints):
        return NodeState.OUT_OF_SERVICE
    ready = _holds(object_.get("status") or {}, "Ready")
    return NodeState.READY if ready else NodeState.UNREACHABLE


def _claim_size(spec: Mapping[str, Any]) -> str:
    for template in spec.get("volumeClaimTemplates") or ():
        if template["metadata"]["name"] == names.DATA_VOLUME:
            requests = (template["spec"].get("resources") or {}).get("requests") or {}
            return str(requests.get("storage", ""))
    return ""


def _claim_cluster_id(spec: Mapping[str, Any]) -> str:
    for template in spec.get("volumeClaimTemplates") or ():
        if template["metadata"]["name"] == names.DATA_VOLUME:
            return str((template["metadata"].get("labels") or {}).get(names.CLUSTER_ID_LABEL, ""))
    return ""


def _condition(status: Mapping[str, Any], kind: str) -> Mapping[str, Any]:
    conditions: list[Mapping[str, Any]] = status.get("conditions") or []
    return next((row for row in conditions if row["type"] == kind), {})


def _holds(status: Mapping[str, Any], kind: str) -> bool:
    return _condition(status, kind).get("status") == "True"


def _pod_problem(status: Mapping[str, Any]) -> PodProblem | None:
    """Return why the pod is not running, or None if it is running or starting normally."""
    scheduled = _condition(status, "PodScheduled")
    if scheduled.get("status") == "False":
        since = str(scheduled.get("lastTransitionTime") or "")
        return replace(_problem_of(scheduled), since=since)
    for container in _containers(status):
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting and waiting.get("reason") not in _STARTING:
            return _with_wait(_waiting_problem(container, waiting), status)
    return _problem_of(status) if status.get("phase") == "Failed" else None


def _with_wait(problem: PodProblem, status: Mapping[str, Any]) -> PodProblem:
    """Add since when the container has waited, if it lacks only an image, Secret or ConfigMap."""
    if problem.reason != "ImagePullBackOff" and not _ABSENT.match(problem.message):
        return problem
    moments = (status.get("startTime"), _condition(status, "Initialized").get("lastTransitionTime"))
    return replace(problem, awaited_since=max(str(moment or "") for moment in moments))


def _is_creating(status: Mapping[str, Any]) -> bool:
    """Return whether the sidecar container is still waiting to be created.

    It starts first, so it waits only for volumes, the network and its image. Since it is an init
    container, the kubelet reports every such wait as `PodInitializing`.
    """
    own = (each for each in _containers(status) if each["name"] == names.SIDECAR_CONTAINER)
    states = [container.get("state") or {} for container in own]
    return any((state.get("waiting") or {}).get("reason") in _STARTING for state in states)


def _creating_since(status: Mapping[str, Any]) -> str:
    """Return the latest of the pod's start, a node's reboot and an init container's end."""
    changes = (_condition(status, kind).get("lastTransitionTime") for kind in _OF_CREATION)
    states = (each.get("state") or {} for each in status.get("initContainerStatuses") or ())
    ends = ((state.get("terminated") or {}).get("finishedAt") for state in states)
    return max(str(moment or "") for moment in (status.get("startTime"), *changes, *ends))


def _initializing(spec: Mapping[str, Any], status: Mapping[str, Any]) -> str:
    """Return the running init container that the pod waits for; "" if none, or one of parti's.

    The kubelet waits until an ordinary init container ends, and until a native sidecar has started.
    """
    declared = spec.get("initContainers") or ()
    sidecars = {each["name"] for each in declared if each.get("restartPolicy") == "Always"}
    if _holds(status, "Initialized"):
        return ""
    for each in status.get("initContainerStatuses") or ():
        is_done = each["name"] in _OWN_CONTAINERS or (
            each["name"] in sidecars and each.get("started")
        )
        if "running" in (each.get("state") or {}) and not is_done:
            return str(each["name"])
    return ""


def _unready_since(status: Mapping[str, Any]) -> str:
    """Return since when the pod has been unready, if all its containers have started, or "".

    That includes the time of their startup probes, since the kubelet does not say when one passed.
    """
    ready, launched = _condition(status, "Ready"), _launched(status)
    if ready.get("status") != "False" or not launched:
        return ""
    return max(str(ready.get("lastTransitionTime") or ""), launched)


def _launched(status: Mapping[str, Any]) -> str:
    """Return when the last container was launched, if all have passed their startup probes."""
    containers: list[Mapping[str, Any]] = status.get("containerStatuses") or []
    running = [(each.get("state") or {}).get("running") or {} for each in containers]
    started = all(each.get("started") for each in containers) and all(running)
    return max((str(each.get("startedAt") or "") for each in running if started), default="")


def _ready_since(status: Mapping[str, Any]) -> str:
    ready = _condition(status, "Ready")
    return str(ready.get("lastTransitionTime") or "") if ready.get("status") == "True" else ""


def _last_exit(status: Mapping[str, Any]) -> str:
    """Describe the exit of a container that should run as long as the pod; "" if none exited."""
    own = [each for each in _containers(status) if each["name"] in _OWN_CONTAINERS]
    for container in (*(status.get("containerStatuses") or ()), *own):
        for state in ("state", "lastState"):
            if ended := (container.get(state) or {}).get("terminated"):
                return f"{container['name']}: {_exit_text(ended)}"
    return ""


def _exit_text(ended: Mapping[str, Any]) -> str:
    return f"it exited with code {ended['exitCode']} ({ended.get('reason') or 'Error'})"


def _waiting_problem(container: Mapping[str, Any], waiting: Mapping[str, Any]) -> PodProblem:
    """Describe a waiting container; for a crash loop, by its exit code.

    The exit code is more useful than the kubelet's back-off message, and does not keep changing.
    """
    found = _problem_of(waiting)
    ended = (container.get("lastState") or {}).get("terminated") or {}
    message = found.message
    if found.reason == _CRASHING and ended:
        message = _exit_text(ended)
    return PodProblem(_ALIASES.get(found.reason, found.reason), message, str(container["name"]))


def _problem_of(row: Mapping[str, Any]) -> PodProblem:
    return PodProblem(row.get("reason") or "Unknown", row.get("message") or "")


def _application_runs(status: Mapping[str, Any]) -> bool:
    states = [each.get("state") or {} for each in status.get("containerStatuses") or ()]
    return bool(states) and all("running" in state for state in states)


def _sidecar_exit_code(status: Mapping[str, Any]) -> int | None:
    for container in _containers(status):
        if container["name"] != names.SIDECAR_CONTAINER:
            continue
        state, last = container.get("state") or {}, container.get("lastState") or {}
        ended = state.get("terminated") or ("running" not in state and last.get("terminated"))
        if ended:
            return int(ended["exitCode"])
    return None


def _containers(status: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
