"""Lowers the size settings to what the data volume can hold.

The log between two snapshots, two snapshots and the write-ahead log must fit beside the reserved
free space. Otherwise normal operation would fill the disk.
"""

import logging
import os
from dataclasses import replace

from parti_common.logs import event
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.storage.limits import FREE_SPACE_FLOOR_BYTES

LOG_PART = 16  # the log between two snapshots may use 1/16 of the volume
STORE_PART = 8  # the store may always use 1/8; it is on disk twice during a snapshot

_log = logging.getLogger(__name__)


def fit_to_volume(config: SidecarConfig) -> SidecarConfig:
    """Return the settings, reduced to fit the volume of `data_dir`."""
    volume = os.statvfs(config.data_dir)
    return fit_to_size(config, volume.f_blocks * volume.f_frsize)


def fit_to_size(config: SidecarConfig, volume_bytes: int) -> SidecarConfig:
    """Return the settings, reduced to fit a volume of this size."""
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
