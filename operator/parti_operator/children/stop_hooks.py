"""Add the default preStop hooks of the application's containers. Pure.

Kubernetes signals a terminating pod's containers while proxies still send it new connections. The
hook delays the signal. It calls the sidecar, because an image may have no `sleep` command and
Kubernetes 1.29 has no sleep action. A container with a hook of its own keeps that, unless it is
the server's and only sleeps.

The server's hook also begins the handover, because the sidecar's own hook has to start a process,
which can take any time on a busy node.
"""

from collections.abc import Mapping
from typing import Any

from parti_common.kube.stop_hooks import only_sleeps
from parti_operator import names
from parti_operator.children.common import digest
from parti_operator.spec import ClusterSpec
from parti_operator.spec.template_rules import running_containers


def replace_servers_sleep(cluster: ClusterSpec, pod: Mapping[str, Any]) -> None:
    """Replace the server's hook if it only sleeps. The default hook pauses too, and hands over."""
    for container in pod["containers"]:
        is_server = cluster.server is not None and container["name"] == cluster.server.container
        if is_server and (only_sleeps(container) or _has_empty_hook(container)):
            container["lifecycle"]["preStop"] = default_hook(names.SERVICE_PAUSE_PATH)


def _has_empty_hook(container: Mapping[str, Any]) -> bool:
    return bool(container.get("lifecycle", {}).get("preStop") == {})


def add_service_pause(cluster: ClusterSpec, pod: Mapping[str, Any]) -> None:
    """Add the hook to each container of `pod` that the Service sends connections to."""
    for container in _serving(cluster, pod):
        hook = default_hook(names.SERVICE_PAUSE_PATH)
        container.setdefault("lifecycle", {}).setdefault("preStop", hook)


def let_hooks_begin_drain(cluster: ClusterSpec, pod: Mapping[str, Any], sidecar: Any) -> None:
    """Add a token to the sidecar and to the default hook of the server, or else of each container.

    The sidecar's port is open to all clients, so it demands the token. The token is derived from
    values that change only with the pods. Readers of pods see it, so `with_drain_source` follows.
    """
    token = digest([cluster.cluster_id, cluster.template])
    defaults = [
        default_hook(path) for path in (names.WAIT_FOR_DRAIN_PATH, names.SERVICE_PAUSE_PATH)
    ]
    hooks = [
        hook["httpGet"]
        for container in running_containers(pod)
        if cluster.server is None or container["name"] == cluster.server.container
        if (hook := container.get("lifecycle", {}).get("preStop")) in defaults
    ]
    for hook in hooks:
        hook["path"] += f"{'&' if '?' in hook['path'] else '?'}begin={token}"
    if hooks:
        sidecar["env"].append({"name": names.DRAIN_TOKEN_VARIABLE, "value": token})


def with_drain_source(template: dict[str, Any]) -> dict[str, Any]:
    """Return the template with a sidecar that accepts the token only from the pod's own node.

    It is returned unchanged if it has no token, or if the user has named the addresses.
    """
    sidecar, *others = template["spec"]["initContainers"]
    given = {variable["name"] for variable in sidecar["env"]}
    if names.DRAIN_TOKEN_VARIABLE not in given or names.DRAIN_SOURCE_VARIABLE in given:
        return template
    node = {"fieldRef": {"fieldPath": "status.hostIP"}}
    variables = [*sidecar["env"], {"name": names.DRAIN_SOURCE_VARIABLE, "valueFrom": node}]
    containers = [{**sidecar, "env": variables}, *others]
    return {**template, "spec": {**template["spec"], "initContainers": containers}}


def default_hook(path: str) -> dict[str, Any]:
    """Return a hook that calls the sidecar at `path`."""
    return {"httpGet": {"path": path, "port": names.HTTP_PORT}}


def _serving(cluster: ClusterSpec, pod: Mapping[str, Any]) -> list[Any]:
    """Return the containers that declare a target port of the Service.

    If no container declares a target, any regular container may be listening on it.
    """
    containers = running_containers(pod)
    if not cluster.service_ports:
        return [container for container in containers if container.get("ports")]
    serving: list[Any] = []
    for port in cluster.service_ports:
        target = port.get("targetPort") or port["port"]
        serving += [each for each in containers if _declares(each, target)] or pod["containers"]
    return serving


def _declares(container: Mapping[str, Any], target: int | str) -> bool:
    ports = container.get("ports") or ()
    return any(target in (port.get("containerPort"), port.get("name")) for port in ports)
