"""Settings that a small volume cannot hold are brought down to what it can.

The log between two snapshots, two snapshots of the store at once and the write-ahead log must fit
beside the space that is kept free. Where they do not, the disk would be full in ordinary work.
"""

from __future__ import annotations

import logging
import os
from dataclasses import replace

from parti_common.logs import event
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.storage.limits import FREE_SPACE_FLOOR_BYTES

LOG_PART = 16  # of the volume, between two snapshots; the log before a snapshot is kept for a while
STORE_PART = 8  # twice, while a snapshot takes the place of another

_log = logging.getLogger(__name__)


def fit_to_volume(config: SidecarConfig) -> SidecarConfig:
    """The settings, less what the volume of `data_dir` has no room for."""
    volume = os.statvfs(config.data_dir)
    return fit_to_size(config, volume.f_blocks * volume.f_frsize)


def fit_to_size(config: SidecarConfig, volume_bytes: int) -> SidecarConfig:
    """The same for a volume of this size."""
    if not volume_bytes:  # ramfs, tmpfs without a limit and some FUSE file systems report none
        return config
    room_bytes = max(volume_bytes // STORE_PART, volume_bytes - FREE_SPACE_FLOOR_BYTES)
    store_bytes = min(config.kv_bytes_max, room_bytes)
    if store_bytes < config.kv_bytes_max:
        event(
            _log,
            "small volume: the key-value store may hold less",
            volume_bytes=volume_bytes,
            kv_bytes_max=store_bytes,
        )
    log_bytes = min(config.snapshot_every_bytes, volume_bytes // LOG_PART)
    return replace(config, kv_bytes_max=store_bytes, snapshot_every_bytes=log_bytes)
