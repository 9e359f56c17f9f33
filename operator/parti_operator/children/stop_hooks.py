"""Add the default preStop hook to the containers that serve a port of the Service. Pure.

Kubernetes signals a terminating pod's containers while proxies still send it new connections. The
hook delays the signal. It calls the sidecar, because an image may have no `sleep` command and
Kubernetes 1.29 has no sleep action. A container with a hook of its own keeps that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.spec import ClusterSpec
from parti_operator.spec.template_rules import running_containers


def add_service_pause(cluster: ClusterSpec, pod: Mapping[str, Any]) -> None:
    """Add the hook to each container of `pod` that the Service sends connections to."""
    for container in _serving(cluster, pod):
        hook = {"httpGet": {"path": names.SERVICE_PAUSE_PATH, "port": names.HTTP_PORT}}
        container.setdefault("lifecycle", {}).setdefault("preStop", hook)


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
