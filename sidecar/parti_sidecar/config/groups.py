"""Groups the sidecar's settings under headings, for `--help` and for the manual."""

from fnmatch import fnmatchcase
from typing import Final

from parti_common.settings.definitions import Setting
from parti_sidecar.config.settings import SETTINGS

# A setting belongs to the first heading that has a pattern for its name.
_PATTERNS: Final = {
    "Common settings": "data_dir name bootstrap cluster_* partitions join role zone capacity log_*",
    "Addresses and TLS": "app_* peer_* advertise_* admin_* http_address tls_dir plain* detours",
    "Leases and elections": "mode available_for_ms lease_* tick_* heartbeat_* election_* voters_*",
    "Moves and shutdown": "drain_* termination_* handover_* memory_* move_* load_by *removal*",
    "Workers": "worker_* readiness_path unhealthy_*",
    "The gateway": "gateway_*",
    "Limits": "*_max parked_*",
    "Snapshots, restores and upgrades": "snapshot_* restore* initial_level level_*",
    "The live page and tracing": "page_* tracing_*",
    "Other settings": "*",
}


def grouped_settings() -> dict[str, list[Setting]]:
    """Return the settings under each heading that has any, with the common ones first."""
    groups: dict[str, list[Setting]] = {heading: [] for heading in _PATTERNS}
    for row in SETTINGS:
        groups[_heading_of(row.name)].append(row)
    return {heading: rows for heading, rows in groups.items() if rows}


def _heading_of(name: str) -> str:
    return next(
        heading
        for heading, patterns in _PATTERNS.items()
        if any(fnmatchcase(name, pattern) for pattern in patterns.split())
    )
