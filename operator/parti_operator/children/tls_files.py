"""The files by which members know each other: their certificate, and how it is used. Pure.

One projected volume, for Kubernetes replaces all files of a volume at once, and the sidecar reads
them anew while it runs. No other container mounts it, and nothing by `subPath`, which is never
renewed. The mode stands in a ConfigMap of its own: its change is no change of the pods.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec

_MODE_FILE = "mode"
_SECRET_FILES = ("tls.crt", "tls.key", "ca.crt")


def mode_config_map(cluster: ClusterSpec, mode: str) -> dict[str, Any]:
    """What members take and dial: `accept`, `prefer` or `require`."""
    return child(
        cluster.ref,
        kind=("v1", "ConfigMap"),
        name=names.tls_mode(cluster.ref.name),
        component="tls",
        body={"data": {_MODE_FILE: mode}},
        annotations={names.TLS_MODE_ANNOTATION: mode},
    )


def written_mode(config_map: Mapping[str, Any]) -> str:
    """What the operator has written there, whatever others have made of it."""
    annotations = config_map["metadata"].get("annotations") or {}
    return str(annotations.get(names.TLS_MODE_ANNOTATION, ""))


def tls_volume(cluster: ClusterSpec, secret: str) -> dict[str, Any]:
    """The files of `tls_dir`."""
    mode = {"name": names.tls_mode(cluster.ref.name), "items": [_item(_MODE_FILE)]}
    files = {"name": secret, "items": [_item(file) for file in _SECRET_FILES]}
    sources = [{"secret": files}, {"configMap": mode}]
    return {"name": names.TLS_VOLUME, "projected": {"sources": sources}}


def tls_secret_of(stateful_set: Mapping[str, Any]) -> str:
    """The Secret that its pods mount, as it stands in the API; "" if there is none."""
    return tls_secret_of_pod(stateful_set["spec"]["template"])


def tls_secret_of_pod(pod: Mapping[str, Any]) -> str:
    """The Secret that a pod or a pod template mounts; "" if there is none."""
    volumes: list[Mapping[str, Any]] = (pod.get("spec") or {}).get("volumes") or []
    for volume in volumes:
        if volume["name"] == names.TLS_VOLUME:
            sources = (volume.get("projected") or {}).get("sources") or ()
            return next((str(each["secret"]["name"]) for each in sources if "secret" in each), "")
    return ""


def with_tls(container: dict[str, Any]) -> dict[str, Any]:
    """The sidecar's container with these files. Released sidecars do not know the variable."""
    variable = {"name": names.TLS_VARIABLE, "value": names.TLS_MOUNT}
    mount = {"name": names.TLS_VOLUME, "mountPath": names.TLS_MOUNT, "readOnly": True}
    return {
        **container,
        "env": [variable, *container["env"]],
        "volumeMounts": [*container["volumeMounts"], mount],
    }


def _item(file: str) -> dict[str, str]:
    return {"key": file, "path": file}
