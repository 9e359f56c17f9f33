"""Build the JSON patch that adds a sender sidecar to a pod. Pure.

The sidecar has the image, settings and certificate of the cluster's members. Its settings are
environment variables, because the cluster's ConfigMap is deleted once the members use a newer one.
The application starts after the sidecar has joined, and exits before it. There is no readiness
probe: a cluster outage must not remove pods that also do other work from their Service.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from parti_operator import names
from parti_operator.children.config_map import shared_settings
from parti_operator.children.meshes import PROXY_CONTAINERS, mesh_of, missing_exclusions
from parti_operator.children.pod_template import application_variables, url_variables
from parti_operator.children.sidecar_container import plain_variables, sidecar_container
from parti_operator.children.tls_files import tls_volume, with_plaintext, with_tls
from parti_operator.spec import ClusterSpec
from parti_operator.spec.gateway import sender_settings
from parti_operator.spec.settings import derived_settings
from parti_operator.spec.template_rules import clashes_with_sidecar, port_clashes

_OF_WORKERS: Final = ("PARTI_WORKER_", "PARTI_UNHEALTHY_")
_OF_MEMBERS_ONLY: Final = ("lifecycle", "readinessProbe")
# The cluster autoscaler does not remove a node with an emptyDir unless this annotation lists it.
_EVICTABLE: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"

Document = dict[str, Any]
Urls = Mapping[str, str]  # the sidecar's URLs, by the name of their variable


class CannotInjectError(Exception):
    """A sender cannot be injected into the pod; the message is shown to the pod's creator."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The running configuration of the cluster to send to, which may lag behind its spec."""

    cluster: ClusterSpec
    image: str
    tls_secret: str  # "" if the members mount none
    ipv6: bool


def target_name(pod: Mapping[str, Any]) -> str | None:
    """Return the PartiCluster named by the pod's annotation, or None if nothing is to inject.

    Raises CannotInjectError.
    """
    metadata = pod.get("metadata") or {}
    name = (metadata.get("annotations") or {}).get(names.SEND_TO_ANNOTATION)
    if name is None:
        return None
    name = str(name).strip()
    containers = {each.get("name") for each in pod["spec"].get("initContainers") or ()}
    # A copied pod already has the sidecar: `kubectl debug --copy-to`, or a restored backup.
    has_it = names.SIDECAR_CONTAINER in containers
    labels = metadata.get("labels") or {}
    if has_it and names.CLUSTER_LABEL not in labels:
        return None
    if "/" in name:
        raise CannotInjectError(
            f"{name!r}: NAMESPACE/NAME is not supported, because a pod can only send to a"
            " PartiCluster of its own namespace; give the name alone"
        )
    return name


def sender_patch(pod: Mapping[str, Any], target: Target) -> list[Document]:
    """Return the JSON patch that injects a sender. Raises CannotInjectError."""
    spec, cluster = pod["spec"], target.cluster
    labels = pod["metadata"].get("labels") or {}
    _check(spec, labels, cluster)
    urls = url_variables(cluster)
    sidecar, volumes = _sidecar(target), [{"name": names.DATA_VOLUME, "emptyDir": {}}]
    if target.tls_secret:
        sidecar = with_tls(sidecar)
        volumes.append(tls_volume(cluster, target.tls_secret))
    else:
        sidecar = with_plaintext(sidecar)
    changes = {
        "/metadata/labels": {**labels, names.SENDER_LABEL: cluster.ref.name},
        "/metadata/annotations": _annotations(pod, cluster),
        "/spec/initContainers": _init_containers(spec.get("initContainers") or [], sidecar, urls),
        "/spec/volumes": [*(spec.get("volumes") or ()), *volumes],
        "/spec/imagePullSecrets": _pull_secrets(spec, cluster),
        **dict(_application_changes(spec, urls)),
    }
    return [{"op": "add", "path": path, "value": value} for path, value in changes.items() if value]


def _check(spec: Mapping[str, Any], labels: Mapping[str, str], cluster: ClusterSpec) -> None:
    if names.CLUSTER_LABEL in labels:
        raise CannotInjectError(
            "a pod of a PartiCluster already has a sidecar: remove the annotation"
        )
    if spec.get("hostNetwork"):
        raise CannotInjectError("hostNetwork is not supported: any process on the node could send")
    of_gateway = port_clashes(spec, () if cluster.gateway is None else (names.GATEWAY_PORT,))
    clashes = [problem.text for problem in (*clashes_with_sidecar(spec), *of_gateway)]
    if clashes:
        raise CannotInjectError("; ".join(clashes))


def _annotations(pod: Mapping[str, Any], cluster: ClusterSpec) -> dict[str, str]:
    """Return the pod's annotations with those that the sender needs. Raises CannotInjectError.

    Webhooks run in the order of their names, so a mesh has usually configured its proxy already,
    and would ignore port exclusions that are added now.
    """
    given, spec = pod["metadata"]["annotations"], pod["spec"]
    mesh, exclusions = mesh_of(cluster.template), missing_exclusions(cluster, given)
    containers = (*spec["containers"], *(spec.get("initContainers") or ()))
    if exclusions and any(each.get("name") in PROXY_CONTAINERS for each in containers):
        listed = " and ".join(f'{key}: "{ports}"' for key, ports in exclusions.items())
        raise CannotInjectError(f"the members' ports bypass {mesh}: annotate the pod with {listed}")
    volumes = filter(None, (given.get(_EVICTABLE), names.DATA_VOLUME))
    return {**given, **exclusions, _EVICTABLE: ",".join(volumes)}


def _init_containers(given: list[Document], sidecar: Document, urls: Urls) -> list[Document]:
    """Return the init containers with the sender sidecar inserted first, or after a mesh's native
    proxy. Containers after it get the variables with its addresses.
    """
    proxies = (at for at, each in enumerate(given, 1) if each.get("name") in PROXY_CONTAINERS)
    at = next(proxies, 0)
    later = ({**each, "env": _connected(each, urls)} for each in given[at:])
    return [*given[:at], sidecar, *later]


def _application_changes(
    spec: Mapping[str, Any], urls: Urls
) -> Iterator[tuple[str, list[Document]]]:
    for at, container in enumerate(spec["containers"]):
        yield f"/spec/containers/{at}/env", _connected(container, urls)


def _connected(container: Mapping[str, Any], urls: Urls) -> list[Document]:
    """Return the container's variables, preceded by those with the sender's addresses."""
    return application_variables(container.get("env") or [], urls)


def _pull_secrets(spec: Mapping[str, Any], cluster: ClusterSpec) -> list[Document]:
    own = spec.get("imagePullSecrets") or []
    for_sidecar = cluster.template["spec"].get("imagePullSecrets") or []
    return [*own, *(each for each in for_sidecar if each not in own)]


def _sidecar(target: Target) -> Document:
    member = sidecar_container(replace(target.cluster, gateway=None))  # declares no gateway ports
    return {
        **{field: value for field, value in member.items() if field not in _OF_MEMBERS_ONLY},
        "image": target.image,
        "env": _variables(target),
        "startupProbe": {**member["startupProbe"], "httpGet": member["readinessProbe"]["httpGet"]},
        "volumeMounts": [{"name": names.DATA_VOLUME, "mountPath": names.DATA_MOUNT}],
    }


def _variables(target: Target) -> list[Document]:
    """Return the sender's environment variables.

    Only `PARTI_*` entries of `sidecar.env` are copied, because any client that reaches the webhook
    can read its replies.
    """
    cluster = target.cluster
    shared = {
        f"PARTI_{key.upper()}": ",".join(value) if isinstance(value, list) else str(value)
        for key, value in shared_settings(cluster).items()
    }
    given = [dict(row) for row in cluster.sidecar.env if row["name"].startswith("PARTI_")]
    settings = [*plain_variables([*shared.items(), *_settings(cluster).items()]), *given]
    host = "[$(POD_IP)]" if target.ipv6 else "$(POD_IP)"
    return [
        _of_pod("PARTI_NAME", "metadata.name"),
        _of_pod("POD_IP", "status.podIP"),
        {"name": "PARTI_ADVERTISE_ADDRESS", "value": f"{host}:{names.PEER_PORT}"},
        {"name": "PARTI_ROLE", "value": "sender"},
        *(row for row in settings if not row["name"].startswith(_OF_WORKERS)),
    ]


def _settings(cluster: ClusterSpec) -> dict[str, str]:
    """Return the variables derived from the spec, with the gateway's adapted to a sender."""
    settings = (*cluster.settings, *derived_settings(cluster).items())
    if cluster.gateway is None:
        return dict(settings)
    others = dict(row for row in settings if row not in cluster.gateway.settings)
    return {**others, **sender_settings(cluster.gateway)}


def _of_pod(name: str, field: str) -> Document:
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}}
