"""Refuses to start a gateway that could serve stale state, or give a key two owners.

The data directory records the routes of the previous start. The operator applies the same rules to
a whole cluster, so its pods are not checked again: a new pod of a running cluster must start.
"""

import logging
from typing import Final

from parti_common.formats.gateway_routes import routes_from_json
from parti_common.formats.route_changes import key_change
from parti_common.logs import event
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.sources import is_operators_pod
from parti_sidecar.storage.data_dir import ROUTES_NAME
from parti_sidecar.storage.files import os_errors, write_synced

_STALE: Final = (
    "a key that returns to a server would meet its stale memory: set gateway_evict_path or "
    "gateway_partitions_path, or set gateway_no_stale_state if the server keeps no state that can "
    "go stale"
)

_log = logging.getLogger(__name__)


def gateway_refusal(config: SidecarConfig, *, is_member: bool) -> str:
    """Return why the gateway must not start, or record its routes. Raises StorageError.

    A sidecar that already is a member only warns of stale state, so that a cluster can be upgraded.
    """
    if not config.gateway_routes or is_operators_pod(config.advertise_address):
        return ""
    hooks = config.gateway_evict_path or config.gateway_partitions_path
    if config.gateway_server_url and not (hooks or config.gateway_no_stale_state):
        if not is_member:
            return _STALE
        event(_log, "the gateway may serve stale state", level=logging.WARNING, why=_STALE)
    path = config.data_dir / ROUTES_NAME
    with os_errors("recording the gateway's routes"):
        before = path.read_text("utf-8", "replace") if path.exists() else ""
        if before == config.gateway_routes:
            return ""
        is_checked = is_member and not config.gateway_allow_key_change
        if is_checked and (change := _change(before, config.gateway_routes)):
            remedy = "use a new path, or set gateway_allow_key_change if no client uses this one"
            return f"gateway_routes: {change}: {remedy}"
        write_synced(draft := path.with_suffix(".tmp"), config.gateway_routes.encode())
        draft.replace(path)
    return ""


def _change(before: str, now: str) -> str:
    try:
        return key_change(routes_from_json(before), routes_from_json(now))
    except ValueError:
        return f"{ROUTES_NAME} in data_dir is damaged, so a key may have changed"
