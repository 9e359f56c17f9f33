"""The setting `restore`: check a backup, and turn it into the first snapshot of a new cluster.

Without it, `restore_check` keeps a lost cluster from starting empty beside its backups. Those are
never restored unasked, because a copied manifest would load another cluster's state.
"""

import asyncio
import logging
import time

from parti_common.backups import locations
from parti_common.formats.backups import CLOCK_BEHIND_MS_MAX, Backup, BackupError, Summary
from parti_common.logs import event
from parti_kv.errors import MalformedKvError
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_shard.state_machine.restore import restore_into
from parti_shard.state_machine.table import Table
from parti_sidecar.config.settings import SidecarConfig

_log = logging.getLogger(__name__)


class RestoreRefusedError(PartiError):
    """The backup cannot be restored; no cluster was created."""

    def __init__(self, why: str) -> None:
        super().__init__(Failure(Reason.INVALID_ARGUMENT, Executed.NO, f"restore: {why}"))


class BackupReader:
    """Reads the configured backup in a thread, so that the probes are answered meanwhile.

    A download may outlast the Bootstrap call that began it. It then continues, and the next call
    gets its result.
    """

    def __init__(self, config: SidecarConfig) -> None:
        self._config = config
        self._reading: asyncio.Future[locations.Found | None] | None = None

    async def checked(self, cluster_id: str, partitions: int, newest_level: int) -> Backup | None:
        """Return the backup, or None if the cluster may start empty.

        `partitions` 0 accepts any count. Raises RestoreRefusedError.
        """
        if self._reading is None:
            self._reading = asyncio.get_running_loop().run_in_executor(None, _read, self._config)
        reading = self._reading
        await asyncio.wait([reading])  # unlike `await reading`, this does not cancel it
        if self._reading is reading:
            self._reading = None
        found = reading.result()
        if found is None:
            location = self._config.restore or self._config.restore_check
            event(_log, "starting empty: no backup was found", location=location)
            return None
        _check(self._config, found, cluster_id, partitions, newest_level)
        return found.backup


def _refuse_beside_backups(location: str) -> None:
    """Raise RestoreRefusedError unless a listing shows that the location has no backup."""
    start_empty = "to start empty, add spec.backup after the cluster has started"
    try:
        newest = locations.newest_in(location)
    except BackupError as error:
        text = f"cannot tell whether a lost cluster has left backups: {error}; {start_empty}"
        raise RestoreRefusedError(text) from error
    if newest:
        raise RestoreRefusedError(
            f"a new cluster would start empty beside the backup {newest}: set spec.restore to"
            " continue from it; to start empty, save elsewhere or move the backups away"
        )


def _read(config: SidecarConfig) -> locations.Found | None:
    if not config.restore:
        _refuse_beside_backups(config.restore_check)
        return None
    try:
        if config.restore_optional and locations.is_empty(config.restore):
            return None
        return locations.read(config.restore)
    except BackupError as error:
        raise RestoreRefusedError(str(error)) from error


def _check(
    config: SidecarConfig,
    found: locations.Found,
    cluster_id: str,
    partitions: int,
    newest_level: int,
) -> None:
    if found.warning:
        raise RestoreRefusedError(found.warning)
    saved = found.backup.summary
    if saved.level > newest_level:
        problem = (
            f"is of level {saved.level}, but this version supports {newest_level}: "
            f"restore it with parti {saved.version} or newer"
        )
    else:
        problem = _conflict(saved, cluster_id, partitions, config.kv_bytes_max)
    if problem:
        raise RestoreRefusedError(f"{found.address} {problem}")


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
