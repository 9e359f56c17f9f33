"""The storage of a running member: one SQLite file, snapshot files, the witness and the lock.

A step writes the snapshot file, commits one transaction with the records and rows, and then removes
superseded snapshot files. After a crash at any point, the transaction decides the state.

Housekeeping (`maintain`) is separate from `write`, so that no acknowledgement waits for it. It
updates the witness, deletes dead rows beyond the first few hundred, and runs checkpoints.
"""

import os
import time
from collections.abc import Callable
from pathlib import Path

import google_crc32c
from msgspec.structs import replace

from parti_raft.types import MemberId, Snapshot
from parti_sidecar.storage.base import (
    BatchRejected,
    CorruptState,
    DiskFull,
    Identity,
    SnapshotRecord,
    StorageError,
    StoredState,
    WriteBatch,
    WriteFailed,
)
from parti_sidecar.storage.data_dir import ensure_member, give_up
from parti_sidecar.storage.database import DATABASE_NAME, Database
from parti_sidecar.storage.files import (
    StepHook,
    no_step,
    os_errors,
    storage_error,
    sync_existing_files,
)
from parti_sidecar.storage.limits import (
    FREE_SPACE_FLOOR_BYTES,
    FREE_SPACE_FLOOR_PART,
    PAGE_BYTES,
    SNAPSHOT_READ_ATTEMPTS_MAX,
    WAL_BYTES_MAX,
    WAL_IDLE_BYTES,
    WAL_PART,
    WITNESS_AGE_MS_MAX,
    WITNESS_LAG_COMMITS_MAX,
)
from parti_sidecar.storage.lock import DataDirLock
from parti_sidecar.storage.records import (
    LogState,
    RecordKind,
    decode_identity,
    decode_log_state,
    encode_identity,
    encode_log_state,
    encode_snapshot_record,
)
from parti_sidecar.storage.recovery import recover
from parti_sidecar.storage.snapshots import SnapshotFiles
from parti_sidecar.storage.steps import Step, changes_identity, plan_step
from parti_sidecar.storage.witness import WITNESS_NAME, Witness

# Estimated pages written per commit: one leaf each for records and entries, and sometimes an inner
# page.
_PAGES_PER_COMMIT = 3
_PAGE_OVERHEAD_BYTES = 24  # frame header in the write-ahead log
_OVERFLOW_LINK_BYTES = 4


def monotonic_ms() -> int:
    return time.monotonic_ns() // 1_000_000


class SqliteStorage:
    """`Storage` in a data directory; a blank directory is initialized with `new_member_id`."""

    def __init__(
        self,
        data_dir: Path,
        new_member_id: MemberId,
        *,
        free_space_floor_bytes: int = FREE_SPACE_FLOOR_BYTES,
        step_hook: StepHook = no_step,
        now_ms: Callable[[], int] = monotonic_ms,
    ) -> None:
        if google_crc32c.implementation != "c":
            raise WriteFailed(
                "the package google-crc32c lacks its C code, and its Python fallback is "
                "too slow: reinstall it from a binary wheel, or use the sidecar image"
            )
        self._data_dir = data_dir
        self._free_space_floor_bytes = free_space_floor_bytes
        self._step_hook = step_hook
        self._now_ms = now_ms
        self._failure: StorageError | None = None
        self._closed = False
        with os_errors("locking the data directory"):
            self._lock = DataDirLock(data_dir)
        try:
            with os_errors("syncing what is in the data directory"):
                sync_existing_files(data_dir)
            ensure_member(data_dir, new_member_id, step_hook)
            self._open()
        except BaseException:
            self._lock.close()
            raise

    def _open(self) -> None:
        self._database = Database(self._data_dir / DATABASE_NAME, self._step_hook)
        try:
            with os_errors("opening the witness"):
                self._witness = Witness(self._data_dir / WITNESS_NAME, self._step_hook)
        except BaseException:
            self._database.close()
            raise
        self._snapshots = SnapshotFiles(self._data_dir, self._step_hook)
        self._loaded = False
        self._dead_rows = True  # A crash may have left obsolete log rows that still need deleting.
        self._wal_bytes = 0
        self._wal_bytes_max = min(WAL_BYTES_MAX, self._volume()[0] // WAL_PART) or WAL_BYTES_MAX
        self._witness_lag_commits = 0
        self._witness_written_ms = self._now_ms()

    # -- load -----------------------------------------------------------------------------

    def load(self) -> StoredState:
        records = self._database.records()
        decode_identity(records.get(RecordKind.IDENTITY))  # fail early on a newer format
        self._database.check_structure()
        floor = decode_log_state(records.get(RecordKind.LOG_STATE)).floor
        rows = self._database.live_rows(floor.index)
        recovered = recover(records, rows, self._witness.claim)
        stored = recovered.stored
        self._identity: Identity = stored.identity
        self._state: LogState = recovered.log_state
        self._snapshot: SnapshotRecord | None = stored.snapshot
        self._verify_snapshot_file()
        self._snapshots.remove_others(stored.snapshot)
        self._write_witness()
        self._loaded = True
        return stored

    def _verify_snapshot_file(self) -> None:
        if self._snapshot is not None:
            try:
                self._snapshots.read(self._snapshot)
            except FileNotFoundError:
                raise CorruptState(f"{self._snapshot.name} is missing") from None

    def read_snapshot(self) -> Snapshot:
        for _attempt in range(SNAPSHOT_READ_ATTEMPTS_MAX):
            record = self._snapshot
            if record is None:
                return Snapshot()
            try:
                return self._snapshots.read(record)
            except FileNotFoundError:
                if record is self._snapshot:
                    raise CorruptState(f"{record.name} is missing") from None
        raise WriteFailed("snapshots are replaced faster than they can be read")

    # -- write ----------------------------------------------------------------------------

    def set_identity(self, identity: Identity) -> None:
        self._require_usable()
        if not changes_identity(self._identity, identity):
            return
        try:
            with self._database.transaction():
                self._database.put_record(RecordKind.IDENTITY, encode_identity(identity))
            self._identity = identity
            self._write_witness()
        except StorageError as error:
            self._note_failure(error)
            raise

    def write(self, batch: WriteBatch) -> None:
        self._require_usable()
        if batch.level > self._identity.level:
            self.set_identity(replace(self._identity, level=batch.level))
        try:
            step = plan_step(self._state, batch, self._database.row_holding)
            if step is None:
                return
            if step.rows or batch.snapshot is not None:
                self._require_room()
            self._execute(step, batch.snapshot)
        except DiskFull:
            self._snapshots.remove_others(self._snapshot)  # free the space of a partial snapshot
            raise
        except StorageError as error:
            self._note_failure(error)
            raise

    def _execute(self, step: Step, snapshot: Snapshot | None) -> None:
        record = None if snapshot is None else self._snapshots.save(snapshot)
        self._commit(step, record)
        if record is not None:
            self._snapshot = record
            self._snapshots.remove_others(record)

    def _commit(self, step: Step, record: SnapshotRecord | None) -> None:
        database = self._database
        dead_rows = self._dead_rows or step.state.floor != self._state.floor
        with database.transaction():
            database.put_record(RecordKind.LOG_STATE, encode_log_state(step.state))
            if record is not None:
                database.put_record(RecordKind.SNAPSHOT, encode_snapshot_record(record))
            if step.delete_from is not None:
                database.delete_rows_from(step.delete_from)
            database.insert_rows(step.rows)
            if dead_rows:
                dead_rows = database.delete_dead_rows(step.state.floor.index)
        self._state = step.state
        self._dead_rows = dead_rows
        self._wal_bytes += _wal_bytes(step)
        self._witness_lag_commits += 1

    def _require_usable(self) -> None:
        if self._closed:
            raise WriteFailed("the storage is closed")
        if self._failure is not None:
            raise WriteFailed(f"an earlier write failed: {self._failure}") from self._failure
        if not self._loaded:
            raise BatchRejected("load must be called first")

    def _require_room(self) -> None:
        volume_bytes, free_bytes = self._volume()
        reserved_bytes = min(self._free_space_floor_bytes, volume_bytes // FREE_SPACE_FLOOR_PART)
        if free_bytes < reserved_bytes:
            raise DiskFull(f"{free_bytes} bytes free, {reserved_bytes} are reserved")

    def _volume(self) -> tuple[int, int]:
        """Return the volume's total and free bytes; read each time, because a volume can grow."""
        try:
            volume = os.statvfs(self._data_dir)
        except OSError as error:
            raise storage_error("reading the free space", error) from error
        return volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize

    def _note_failure(self, error: StorageError) -> None:
        # these errors leave the state unchanged
        if not isinstance(error, (DiskFull, BatchRejected)):
            self._failure = error

    # -- housekeeping ---------------------------------------------------------------------

    def maintain(self, *, idle: bool) -> None:
        self._require_usable()
        try:
            if self._witness_due(idle=idle):
                self._write_witness()
            if idle and self._dead_rows:
                with self._database.transaction():
                    self._dead_rows = self._database.delete_dead_rows(self._state.floor.index)
            if self._wal_bytes >= (WAL_IDLE_BYTES if idle else self._wal_bytes_max):
                self._database.checkpoint()
                self._wal_bytes = 0
        except StorageError as error:
            self._note_failure(error)
            raise

    def _witness_due(self, *, idle: bool) -> bool:
        if self._witness_lag_commits >= WITNESS_LAG_COMMITS_MAX:
            return True
        age_ms = self._now_ms() - self._witness_written_ms
        return idle and self._witness_lag_commits > 0 and age_ms >= WITNESS_AGE_MS_MAX

    def _write_witness(self) -> None:
        self._witness.write(self._identity, self._state)
        self._witness_lag_commits = 0
        self._witness_written_ms = self._now_ms()

    def give_up(self) -> None:
        """Close the storage and mark the directory for wiping; only for a member without a
        cluster.
        """
        self._require_usable()
        if self._identity.cluster_id and not self._identity.removed:
            raise BatchRejected(
                "cannot mark the data directory for wiping: its member still belongs to "
                f"cluster {self._identity.cluster_id}, and only a removed member may be wiped"
            )
        self._closed = True
        try:
            self._witness.close()
            self._database.close()
            give_up(self._data_dir, self._step_hook)
        finally:
            self._lock.close()

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        # Closing the database copies its write-ahead log, also after a failure: only steps that
        # were synced before it are copied.
        try:
            if self._loaded and self._failure is None and self._witness_lag_commits:
                self._write_witness()
        finally:
            self._witness.close()
            try:
                self._database.close()
            finally:
                self._lock.close()


def _wal_bytes(step: Step) -> int:
    """Estimate the bytes that a step added to the write-ahead log; SQLite does not report them."""
    pages = _PAGES_PER_COMMIT
    for row in step.rows:
        pages += len(row.body) // (PAGE_BYTES - _OVERFLOW_LINK_BYTES) + 1
    return pages * (PAGE_BYTES + _PAGE_OVERHEAD_BYTES)
