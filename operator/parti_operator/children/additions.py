"""Add a pod's default container, its readiness path and the file of its database's URL. Pure."""

from typing import Any

from parti_operator import names
from parti_operator.children.sidecar_container import plain_variables
from parti_operator.spec import ClusterSpec
from parti_operator.spec.readiness import readiness_path

_URL_FILE = "url"


def with_additions(cluster: ClusterSpec, template: dict[str, Any]) -> dict[str, Any]:
    """Complete and return a template that already has the sidecar and the host."""
    pod = template["spec"]
    own = {container["name"]: container for container in pod["initContainers"]}
    main = pod["containers"][0]["name"] if cluster.server is None else cluster.server.container
    template["metadata"]["annotations"].setdefault(names.DEFAULT_CONTAINER_ANNOTATION, main)
    if path := readiness_path(cluster):
        variables = plain_variables([(names.READINESS_PATH_VARIABLE, path)])
        own[names.SIDECAR_CONTAINER]["env"] += variables
    if cluster.entities is not None:
        secret, key = cluster.entities.secret, cluster.entities.secret_key
        _mount_database_url(pod, own[names.HOST_CONTAINER], secret, key)
    return template


def _mount_database_url(pod: dict[str, Any], host: dict[str, Any], secret: str, key: str) -> None:
    """Give the host its URL as a file, which the kubelet updates when the Secret changes."""
    source = {"secretName": secret, "items": [{"key": key, "path": _URL_FILE}]}
    pod["volumes"].append({"name": names.DATABASE_VOLUME, "secret": source})
    mount = {"name": names.DATABASE_VOLUME, "mountPath": names.DATABASE_MOUNT, "readOnly": True}
    host.setdefault("volumeMounts", []).append(mount)
    host["env"] += plain_variables(
        [("PARTI_HOST_STORE_FILE", f"{names.DATABASE_MOUNT}/{_URL_FILE}")]
    )
