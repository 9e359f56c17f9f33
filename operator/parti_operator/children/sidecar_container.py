"""Build the sidecar's container, a restartable init container (a native sidecar). Pure.

It starts before the application's containers, which wait for its startup probe, and receives
SIGTERM only after they have exited. Its preStop hook, however, runs as soon as the pod starts
terminating. So the hook drains while the application is still running.

It is the first init container: a member votes and stores the log, and must not wait for the
application's init containers.
"""

from collections.abc import Iterable
from typing import Any

from parti_common.kube import clusters
from parti_operator import names
from parti_operator.spec import ClusterSpec
from parti_operator.spec.settings import default_settings, derived_settings
from parti_operator.spec.sidecar_resources import filled

USER_ID = clusters.USER_ID
_STARTUP_PERIOD_S = 1
# Allow many failed startup probes, because reading a large Raft log takes time.
_STARTUP_FAILURES = 120
_LIVENESS_PERIOD_S = 10
# Allow several failed liveness probes, because a restart costs more than a short stall.
_LIVENESS_FAILURES = 6
_READINESS_PERIOD_S = 2
_READINESS_FAILURES = 2
_PROBE_TIMEOUT_S = 5


def sidecar_container(cluster: ClusterSpec) -> dict[str, Any]:
    """Build the sidecar's container spec, which is independent of the user's containers."""
    sidecar = cluster.sidecar
    implied = {**default_settings(cluster), **derived_settings(cluster)}
    settings = plain_variables((*cluster.settings, *implied.items()))
    return {
        "name": names.SIDECAR_CONTAINER,
        "image": sidecar.image,
        "imagePullPolicy": sidecar.image_pull_policy,
        "command": ["parti-sidecar"],
        "restartPolicy": "Always",
        "env": [*_own_variables(cluster), *settings, *sidecar.env],
        "ports": _ports(cluster),
        **probes(names.HTTP_PORT, startup_path="/startupz"),
        "lifecycle": {"preStop": {"exec": {"command": _drain_command(cluster)}}},
        "volumeMounts": [
            {"name": names.DATA_VOLUME, "mountPath": names.DATA_MOUNT},
            {"name": names.CONFIG_VOLUME, "mountPath": names.CONFIG_MOUNT, "readOnly": True},
            *sidecar.mounts,
        ],
        "securityContext": restricted_security(),
        "resources": filled(sidecar.resources),
    }


def pod_name_variable(name: str) -> dict[str, Any]:
    """Return an environment variable that holds the pod's name."""
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}


def plain_variables(values: Iterable[tuple[str, str]]) -> list[dict[str, Any]]:
    """Return literal environment variables, escaping `$` so that the kubelet expands nothing."""
    return [{"name": name, "value": value.replace("$", "$$")} for name, value in values]


def _own_variables(cluster: ClusterSpec) -> list[dict[str, Any]]:
    """Return the variables for the config file's path and the member's name and address."""
    peers = names.peers_host(cluster.ref.name, cluster.ref.namespace)
    address = f"$(PARTI_NAME).{peers}:{names.PEER_PORT}"
    return [
        {"name": "PARTI_CONFIG", "value": f"{names.CONFIG_MOUNT}/{names.CONFIG_FILE}"},
        pod_name_variable("PARTI_NAME"),
        {"name": "PARTI_ADVERTISE_ADDRESS", "value": address},
    ]


def _drain_command(cluster: ClusterSpec) -> list[str]:
    wait_s = -(-cluster.timeouts.drain_ms // 1_000)
    return ["parti", "prepare-to-stop", "--wait", f"{wait_s}s"]


def _ports(cluster: ClusterSpec) -> list[dict[str, Any]]:
    ports = {
        names.PEER_PORT_NAME: names.PEER_PORT,
        names.ADMIN_PORT_NAME: names.ADMIN_PORT,
        names.HTTP_PORT_NAME: names.HTTP_PORT,
    }
    if cluster.gateway is not None:
        ports[names.GATEWAY_LINK_PORT_NAME] = names.GATEWAY_LINK_PORT
        ports[names.GATEWAY_PORT_NAME] = names.GATEWAY_PORT
    return [container_port(name, number) for name, number in ports.items()]


def container_port(name: str, number: int) -> dict[str, Any]:
    """Return a named TCP port of a container."""
    return {"name": name, "containerPort": number, "protocol": "TCP"}


def probes(port: int, *, startup_path: str) -> dict[str, Any]:
    """Return the startup, liveness and readiness probes of a container that serves them."""
    return {
        "startupProbe": _probe(port, startup_path, _STARTUP_PERIOD_S, _STARTUP_FAILURES),
        "livenessProbe": _probe(port, "/healthz", _LIVENESS_PERIOD_S, _LIVENESS_FAILURES),
        "readinessProbe": _probe(port, "/readyz", _READINESS_PERIOD_S, _READINESS_FAILURES),
    }


def _probe(port: int, path: str, period_s: int, failures: int) -> dict[str, Any]:
    return {
        "httpGet": {"path": path, "port": port},
        "periodSeconds": period_s,
        "timeoutSeconds": _PROBE_TIMEOUT_S,
        "failureThreshold": failures,
    }


def pod_security() -> dict[str, Any]:
    """Return the defaults of a pod's security context."""
    return {
        "runAsNonRoot": True,
        "fsGroup": USER_ID,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    }


def restricted_security() -> dict[str, Any]:
    """Return a security context for the restricted Pod Security profile, with a read-only root.

    It sets the user and the seccomp profile, because the pod's values may be the application's.
    """
    return {
        "runAsNonRoot": True,
        "runAsUser": USER_ID,
        "runAsGroup": USER_ID,
        "allowPrivilegeEscalation": False,
        "privileged": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
