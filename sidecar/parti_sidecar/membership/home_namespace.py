"""Detects a pod or a data directory that was restored into another Kubernetes namespace.

Such a copy has the ids, the certificates and the peer addresses of the original cluster, which may
still run. It must neither contact that cluster nor serve the same partitions a second time, so it
stays idle. A member's namespace is part of its advertised name, `POD.SERVICE.NAMESPACE.svc`.
Members with any other kind of address may move freely and are not checked.

The data directory records its namespace in a file. Only a forced quorum moves it to another one.
"""

import re
from pathlib import Path

from parti_shard.state_machine.forced_quorum import replayed_table
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.membership.initial_state import resumed
from parti_sidecar.storage.base import Storage, StoredState
from parti_sidecar.storage.files import os_errors, sync_dir, write_synced

HOME_NAME = "namespace"
HOSTS = Path("/etc/hosts")  # the kubelet lists the pod's real DNS name here
_POD_NAME = re.compile(r"([^.]+\.[^.]+)\.([^.]+)\.svc(?:[.:]|$)")


def why_copy(config: SidecarConfig, storage: Storage, stored: StoredState) -> str:
    """Return why this process must stay idle as a copy, or "". Raises StorageError."""
    advertised = _namespace_in(config.advertise_address)
    if not advertised:
        return ""
    here = _pod_namespace(config.advertise_address)
    if here != advertised:
        return (
            f"this pod is a copy: it runs in namespace {here} with the settings of namespace"
            f" {advertised}. It stays idle until it is replaced"
        )
    cluster_id = stored.identity.cluster_id
    recorded = _recorded(config.data_dir)
    home = (recorded or _namespace_in_table(storage, stored)) if cluster_id else ""
    if home not in ("", here):
        return (
            f"this disk is a copy from namespace {home}, where cluster {cluster_id} may still run."
            " It stays idle: force a new quorum if that cluster is gone for good, or else empty it"
        )
    if recorded != here:
        record_namespace(config)
    return ""


def record_namespace(config: SidecarConfig) -> None:
    """Durably record this pod's namespace, if it has one, as that of the data directory."""
    here = _pod_namespace(config.advertise_address)
    if not here:
        return
    path = config.data_dir / HOME_NAME
    draft = path.with_suffix(".tmp")
    with os_errors("recording the namespace"):
        write_synced(draft, here.encode())
        draft.replace(path)
        sync_dir(config.data_dir)


def _recorded(data_dir: Path) -> str:
    path = data_dir / HOME_NAME
    with os_errors("reading the namespace"):
        return path.read_text("utf-8", "replace").strip() if path.exists() else ""


def _namespace_in_table(storage: Storage, stored: StoredState) -> str:
    """Return the namespace in this member's last address, since 0.1 and 0.2 recorded none."""
    me = stored.identity.member_id
    record = replayed_table(me, resumed(storage, stored)).members.get(me)
    return _namespace_in(record.address) if record is not None else ""


def _namespace_in(address: str) -> str:
    found = _POD_NAME.match(address.lower())
    return found[2] if found else ""


def _pod_namespace(advertised: str) -> str:
    """Return the namespace that the hosts file gives this pod, or else the advertised one."""
    own = _POD_NAME.match(advertised.lower())
    if own is None:
        return ""
    try:
        words = HOSTS.read_text("utf-8", "replace").lower().split()
    except OSError:
        words = []
    listed = [found[2] for word in words if (found := _POD_NAME.match(word)) and found[1] == own[1]]
    return listed[0] if listed and own[2] not in listed else own[2]
