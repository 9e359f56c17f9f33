"""The setting `restore`: check a backup, and turn it into the first snapshot of a new cluster."""

from __future__ import annotations

import logging
import time
from pathlib import Path

from parti_common.formats.backups import Backup, BackupError, Summary, read_backup
from parti_common.logs import event
from parti_kv.errors import MalformedKvError
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_shard.state_machine.restore import restore_into
from parti_shard.state_machine.table import Table
from parti_sidecar.config.settings import SidecarConfig

# How far the restoring machine's clock may be behind that of the machine that saved the backup.
CLOCK_BEHIND_MS_MAX = 60_000

_log = logging.getLogger(__name__)


class RestoreRefusedError(PartiError):
    """The backup cannot be restored; no cluster was created."""

    def __init__(self, why: str) -> None:
        super().__init__(Failure(Reason.INVALID_ARGUMENT, Executed.NO, f"restore: {why}"))


def checked_backup(
    config: SidecarConfig, cluster_id: str, partitions: int, newest_level: int
) -> Backup:
    """Read the configured backup; `partitions` 0 accepts any count. Raises RestoreRefusedError."""
    try:
        path, backup = read_backup(Path(config.restore))
    except BackupError as error:
        raise RestoreRefusedError(str(error)) from error
    saved = backup.summary
    if saved.level > newest_level:
        problem = (
            f"is of level {saved.level}, but this version supports {newest_level}: "
            f"restore it with parti {saved.version} or newer"
        )
    else:
        problem = _conflict(saved, cluster_id, partitions, config.kv_bytes_max)
    if problem:
        raise RestoreRefusedError(f"{path} {problem}")
    return backup


def restored_snapshot(table: Table, backup: Backup) -> bytes:
    """Complete the initial `table` and return the first snapshot. Raises RestoreRefusedError."""
    saved = backup.summary
    try:
        snapshot = restore_into(table, backup.state, time.time_ns() // 1000)
    except (MalformedFrameError, MalformedKvError) as error:
        raise RestoreRefusedError(f"the backup is damaged: {error}") from error
    taken = saved.taken.isoformat()
    event(_log, "restoring a backup", of_cluster=saved.cluster_id, taken=taken, keys=saved.keys)
    return snapshot


def _conflict(saved: Summary, cluster_id: str, partitions: int, kv_bytes_max: int) -> str:
    """Return why the backup does not fit the new cluster's settings or clock, or ""."""
    if cluster_id == saved.cluster_id:
        return f"is of cluster {cluster_id}, and the new cluster needs another cluster_id"
    if partitions not in (0, saved.partitions):
        return f"has {saved.partitions} partitions, but the setting partitions is {partitions}"
    if saved.store_bytes > kv_bytes_max:
        return f"holds {saved.store_bytes} bytes, but kv_bytes_max is {kv_bytes_max}: raise it"
    earliest_us = (saved.taken_unix_ms - CLOCK_BEHIND_MS_MAX) * 1000
    if time.time_ns() // 1000 <= max(earliest_us, saved.revision, saved.highest_epoch):
        return (
            f"is ahead of this machine's clock (taken {saved.taken.isoformat()}, highest epoch "
            f"{saved.highest_epoch}): correct the clock, from which the new epochs are derived"
        )
    return ""
