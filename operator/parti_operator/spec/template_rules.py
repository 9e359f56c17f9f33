"""Reject the parts of a pod template that conflict with the sidecar or the StatefulSet. Pure.

The rest of the template is passed through. Kubernetes itself reports other errors, such as an
unknown field or a missing image.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from parti_operator import names
from parti_operator.spec.problems import Problem

_ROOT = "spec.template"
_POD = f"{_ROOT}.spec"
# Pod fields that a StatefulSet's template cannot have, with the error message for each.
_IMPOSSIBLE = {
    "hostname": "is set to the pod's name by the StatefulSet",
    "subdomain": "is set to the Service of the members by the StatefulSet",
    "activeDeadlineSeconds": "is not allowed for long-running pods",
    "ephemeralContainers": "is not allowed in a pod template",
}


def template_problems(template: Mapping[str, Any]) -> list[Problem]:
    """Return all conflicts between the user's pod template and what the operator adds."""
    pod = template.get("spec")
    if not isinstance(pod, Mapping):
        return [Problem(_POD, "must be an object")]
    if not pod.get("containers"):
        return [Problem(f"{_POD}.containers", "must name a container")]
    return [*_label_problems(template), *_pod_problems(pod), *clashes_with_sidecar(pod)]


def clashes_with_sidecar(pod: Mapping[str, Any]) -> Iterator[Problem]:
    """Yield a problem for each name or port in a pod spec that the sidecar reserves."""
    for at, volume in enumerate(_objects(pod, "volumes")):
        if _is_ours(volume):
            text = f"{volume['name']}: the prefix {names.VOLUME_PREFIX} is reserved by the operator"
            yield Problem(f"{_POD}.volumes[{at}].name", text)
    for path, container in _containers(pod):
        yield from _container_problems(path, container)


def port_clashes(pod: Mapping[str, Any], reserved: Collection[int]) -> Iterator[Problem]:
    """Yield a problem for each TCP port of a container that is among the `reserved` ones."""
    for path, container in _containers(pod):
        yield from _port_problems(path, container, reserved)


def name_clashes(pod: Mapping[str, Any], reserved: str) -> Iterator[Problem]:
    """Yield a problem for each container with the `reserved` name."""
    for path, container in _containers(pod):
        yield from _name_problems(path, container, reserved)


def running_containers(pod: Mapping[str, Any]) -> list[Any]:
    """Return the regular containers and the restartable init containers (native sidecars)."""
    early = pod.get("initContainers") or ()
    return [*pod["containers"], *(each for each in early if each.get("restartPolicy") == "Always")]


def _label_problems(template: Mapping[str, Any]) -> Iterator[Problem]:
    metadata = template.get("metadata") or {}
    for kind, key in (
        ("labels", names.CLUSTER_LABEL),
        ("annotations", names.CONFIG_HASH_ANNOTATION),
    ):
        if key in (metadata.get(kind) or {}):
            yield Problem(f"{_ROOT}.metadata.{kind}", f"{key} is set by the operator")
    mesh = (metadata.get("annotations") or {}).get(names.MESH_ANNOTATION) or ""
    if str(mesh).strip().lower() not in ("", *names.MESHES):
        text = f"{names.MESH_ANNOTATION} must be {' or '.join(names.MESHES)}, not {mesh!r}"
        yield Problem(f"{_ROOT}.metadata.annotations", text)


def _pod_problems(pod: Mapping[str, Any]) -> Iterator[Problem]:
    for field, why in _IMPOSSIBLE.items():
        if pod.get(field):
            yield Problem(f"{_POD}.{field}", why)
    if pod.get("restartPolicy") not in {None, "", "Always"}:
        yield Problem(f"{_POD}.restartPolicy", "must be Always")


def _containers(pod: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for kind in ("containers", "initContainers"):
        for at, container in enumerate(_objects(pod, kind)):
            yield f"{_POD}.{kind}[{at}]", container


def _container_problems(path: str, container: Mapping[str, Any]) -> Iterator[Problem]:
    yield from _name_problems(path, container, names.SIDECAR_CONTAINER)
    yield from _port_problems(path, container, names.SIDECAR_PORTS)
    for at, mount in enumerate(_objects(container, "volumeMounts")):
        if _is_ours(mount):
            text = f"{mount['name']} may be mounted only by the sidecar"
            yield Problem(f"{path}.volumeMounts[{at}].name", text)


def _name_problems(path: str, container: Mapping[str, Any], reserved: str) -> Iterator[Problem]:
    if container.get("name") == reserved:
        yield Problem(f"{path}.name", f"{reserved} is added by the operator")


def _port_problems(
    path: str, container: Mapping[str, Any], reserved: Collection[int]
) -> Iterator[Problem]:
    for at, port in enumerate(_objects(container, "ports")):
        number = port.get("containerPort")
        if number in reserved and port.get("protocol", "TCP") == "TCP":
            text = f"{number} is a port of the sidecar, which shares the pod's network"
            yield Problem(f"{path}.ports[{at}].containerPort", text)


def _is_ours(named: Mapping[str, Any]) -> bool:
    return str(named.get("name", "")).startswith(names.VOLUME_PREFIX)


def _objects(parent: Mapping[str, Any], field: str) -> list[Mapping[str, Any]]:
    """Return the objects in a list field, skipping malformed values for the API to reject."""
    items = parent.get(field)
    if not isinstance(items, Sequence) or isinstance(items, str):
        return []
    return [item for item in items if isinstance(item, Mapping)]
