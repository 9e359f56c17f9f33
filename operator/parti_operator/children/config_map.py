"""Build the ConfigMap with the sidecar settings that all members share. Pure.

The settings do not depend on the replica count, so scaling restarts no pod. Per-member settings
(name, address) are environment variables. Settings that change at run time (placement, voters) form
the replicated policy, which is set through the admin API.

A ConfigMap's content never changes: a sidecar that restarts during a rolling update, before its pod
is replaced, must read its old settings. New settings go into a new ConfigMap named after their
hash. Only a cluster's first ConfigMap has the plain name, which existing pods may mount.

**Never add a key here.** The image may be that of the last release, and a sidecar rejects unknown
keys. Pass new settings as `PARTI_*` variables, which it ignores.
"""

import json
from functools import lru_cache
from typing import Any

import yaml

from parti_operator import names
from parti_operator.children.common import child, digest
from parti_operator.spec import ClusterRef, ClusterSpec

# A joining member contacts this many pods by name, and the rest through the headless Service.
_JOIN_ORDINALS = 5
# A removed member keeps serving its application until its pod terminates. This allows the operator,
# the StatefulSet controller and the kubelet time for that, and bounds the wait if the operator is
# down.
_REMOVAL_GRACE_MS = 60_000
# Cache size for rendered YAML, which is slow to produce and needed in every pass.
_TEXTS_MAX = 2_048


def config_map(cluster: ClusterSpec, name: str = "") -> dict[str, Any]:
    """Build the ConfigMap with the sidecar's config file. `name` defaults to that of the cluster's
    first ConfigMap, which has no hash suffix.
    """
    first = names.config_map(cluster.ref.name)
    data = {"data": {names.CONFIG_FILE: config_text(cluster)}}
    return child(
        cluster,
        kind=("v1", "ConfigMap"),
        name=name or first,
        component="config",
        body=data if name in ("", first) else {"immutable": True, **data},
    )


def config_hash(cluster: ClusterSpec) -> str:
    """Return a hash of the settings. As a pod annotation, it triggers a roll when they change."""
    return digest(config_text(cluster))


def grace_period_s(cluster: ClusterSpec) -> int:
    """Return the pod's termination grace period: the drain, one last handover and a margin."""
    return cluster.derived.pod_grace_s


def config_text(cluster: ClusterSpec) -> str:
    """Return the sidecar's config file as YAML."""
    return _as_yaml(json.dumps(shared_settings(cluster)))


@lru_cache(maxsize=_TEXTS_MAX)
def _as_yaml(settings: str) -> str:
    return yaml.safe_dump(json.loads(settings), sort_keys=False)


def shared_settings(cluster: ClusterSpec) -> dict[str, Any]:
    """Return the settings that go into the sidecar's config file."""
    times = cluster.timeouts
    return {
        "cluster_id": cluster.cluster_id,
        "data_dir": names.DATA_DIRECTORY,
        "app_address": names.APP_ADDRESS,
        "peer_address": f"0.0.0.0:{names.PEER_PORT}",
        "admin_address": f"0.0.0.0:{names.ADMIN_PORT}",
        "http_address": f"0.0.0.0:{names.HTTP_PORT}",
        "join": _join(cluster.ref),
        "mode": cluster.mode.lower(),
        "available_for_ms": cluster.available_for_ms,
        "drain_ms": times.drain_ms,
        "handover_ms": times.handover_ms,
        # 0 is the default, and sidecars of 0.15 reject it.
        **({"worker_grace_ms": times.worker_grace_ms} if times.worker_grace_ms else {}),
        "termination_grace_ms": grace_period_s(cluster) * 1_000,
        "removal_grace_ms": _REMOVAL_GRACE_MS,
        "log_level": cluster.sidecar.log_level,
    }


def _join(ref: ClusterRef) -> list[str]:
    hosts = [
        *(names.pod_host(ref.name, ref.namespace, ordinal) for ordinal in range(_JOIN_ORDINALS)),
        names.peers_host(ref.name, ref.namespace),
    ]
    return [f"{host}:{names.PEER_PORT}" for host in hosts]
