"""Build the volume with the members' certificate and TLS mode. Pure.

It is a single projected volume, because Kubernetes updates all files of a volume atomically and the
sidecar reloads them at run time. Only the sidecar mounts it, and without `subPath`, which is never
updated. The mode has its own ConfigMap, so changing it replaces no pod.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec

_MODE_FILE = "mode"
_PLAINTEXT_VARIABLE = "PARTI_PLAINTEXT"
_SECRET_FILES = ("tls.crt", "tls.key", "ca.crt")


def mode_config_map(cluster: ClusterSpec, mode: str) -> dict[str, Any]:
    """Build the ConfigMap with the members' TLS mode: `accept`, `prefer` or `require`."""
    return child(
        cluster,
        kind=("v1", "ConfigMap"),
        name=names.tls_mode(cluster.ref.name),
        component="tls",
        body={"data": {_MODE_FILE: mode}},
        annotations={names.TLS_MODE_ANNOTATION: mode},
    )


def written_mode(config_map: Mapping[str, Any]) -> str:
    """Return the mode that the operator last wrote, from the annotation, ignoring edited data."""
    annotations = config_map["metadata"].get("annotations") or {}
    return str(annotations.get(names.TLS_MODE_ANNOTATION, ""))


def tls_volume(cluster: ClusterSpec, secret: str) -> dict[str, Any]:
    """Build the projected volume that the sidecar reads as its `tls_dir`."""
    mode = {"name": names.tls_mode(cluster.ref.name), "items": [_item(_MODE_FILE)]}
    files = {"name": secret, "items": [_item(file) for file in _SECRET_FILES]}
    sources = [{"secret": files}, {"configMap": mode}]
    return {"name": names.TLS_VOLUME, "projected": {"sources": sources}}


def tls_secret_of(stateful_set: Mapping[str, Any]) -> str:
    """Return the name of the TLS Secret in a StatefulSet's pod template, or "" if none."""
    return tls_secret_of_pod(stateful_set["spec"]["template"])


def tls_secret_of_pod(pod: Mapping[str, Any]) -> str:
    """Return the name of the TLS Secret that a pod or pod template mounts, or "" if none."""
    volumes: list[Mapping[str, Any]] = (pod.get("spec") or {}).get("volumes") or []
    for volume in volumes:
        if volume["name"] == names.TLS_VOLUME:
            sources = (volume.get("projected") or {}).get("sources") or ()
            return next((str(each["secret"]["name"]) for each in sources if "secret" in each), "")
    return ""


def with_tls(container: dict[str, Any]) -> dict[str, Any]:
    """Return the sidecar's container with the TLS volume."""
    variable = {"name": names.TLS_VARIABLE, "value": names.TLS_MOUNT}
    mount = {"name": names.TLS_VOLUME, "mountPath": names.TLS_MOUNT, "readOnly": True}
    return {
        **container,
        "env": [variable, *container["env"]],
        "volumeMounts": [*container["volumeMounts"], mount],
    }


def with_plaintext(container: dict[str, Any]) -> dict[str, Any]:
    """Return the sidecar's container with the setting that it needs to start without TLS."""
    if any(each["name"] == _PLAINTEXT_VARIABLE for each in container["env"]):
        return container
    return {**container, "env": [{"name": _PLAINTEXT_VARIABLE, "value": "true"}, *container["env"]]}


def _item(file: str) -> dict[str, str]:
    return {"key": file, "path": file}
