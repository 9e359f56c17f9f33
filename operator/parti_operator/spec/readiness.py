"""Take the server's default health check from its readiness probe. Pure.

A Service stops sending to an unready pod, but the other sidecars would keep sending it the requests
for its keys. So the sidecar repeats the probe, and gives up its partitions while that fails.
"""

import re
from collections.abc import Mapping
from typing import Any

from parti_common.formats.gateway_routes import GRPC_HEALTH_PATH
from parti_operator import names
from parti_operator.spec.values import ClusterSpec

_HEALTH_VARIABLES = frozenset(
    {"PARTI_GATEWAY_HEALTH_PATH", "PARTI_WORKER_HEALTH_PATH", names.READINESS_PATH_VARIABLE}
)
_PATH = re.compile(r'/[!-"$-~]{0,899}')  # what the CRD accepts as a healthPath


def readiness_path(cluster: ClusterSpec) -> str:
    """Return the path of the server's readiness probe if it is the health check, else ""."""
    container = _server_without_health_check(cluster)
    probe = container.get("readinessProbe") or {}
    if cluster.gateway is not None and cluster.gateway.speaks_grpc and (call := probe.get("grpc")):
        is_whole = call.get("port") == cluster.gateway.server.port and not call.get("service")
        return GRPC_HEALTH_PATH if is_whole else ""
    request = probe.get("httpGet")
    if cluster.server is None or not request:
        return ""
    declared = container.get("ports") or ()
    port = cluster.server.port
    ports = [port, *(each.get("name") for each in declared if each.get("containerPort") == port)]
    is_plain = request.get("scheme") != "HTTPS" and not request.get("host")
    path = "/" + str(request.get("path") or "").removeprefix("/")
    is_repeatable = is_plain and not request.get("httpHeaders") and request.get("port") in ports
    return path if is_repeatable and _PATH.fullmatch(path) else ""


def unused_probe_warning(cluster: ClusterSpec) -> str:
    """Return a warning if the server has a readiness probe that the sidecar cannot repeat."""
    container = _server_without_health_check(cluster)
    probe = container.get("readinessProbe") or {}
    if not probe or probe.get("tcpSocket") or readiness_path(cluster):
        return ""
    field = "http" if cluster.gateway is None else "gateway"
    return (
        f"container {container['name']} keeps its partitions while its readiness probe fails, "
        f"because the probe is not a plain httpGet of {field}.port: set {field}.healthPath"
    )


def _server_without_health_check(cluster: ClusterSpec) -> Mapping[str, Any]:
    """Return the container that the sidecar calls; {} if there is none or it has a health path."""
    given = {row.get("name") for row in cluster.sidecar.env} | dict(cluster.settings).keys()
    if cluster.server is None or cluster.entities is not None or given & _HEALTH_VARIABLES:
        return {}
    containers: list[Mapping[str, Any]] = cluster.template["spec"]["containers"]
    return next(each for each in containers if each["name"] == cluster.server.container)
