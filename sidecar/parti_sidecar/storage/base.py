"""Durable storage of one member: the protocol, its values and its errors.

A member stores its `Identity`, its Raft hard state, the tail of its log and one snapshot. They
change atomically, one `WriteBatch` per durable step.

Every implementation guarantees:

- `write` returns only when the step would survive a power cut. If it does not return, the step is
  either complete or absent.
- `load` returns what was written, or raises. State that is damaged, or older than what the member
  is known to have acknowledged, raises `CorruptState` and never yields a shorter log.
- After `WriteFailed` nothing more is written. The kernel may drop data after a failed sync, so a
  retry could acknowledge lost data.

One thread at a time may use a storage (`StorageWriter`, once the member runs); only `read_snapshot`
may be called from any thread.
"""

# ruff: noqa: N818 - the errors are named after the condition

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from parti_raft.types import (
    ConfState,
    Entry,
    HardState,
    LogIndex,
    MemberId,
    Snapshot,
    Term,
)
from parti_shard.levels import FIRST_LEVEL, NEWEST_LEVEL

# The identity record's format rises with the cluster's level, so that an old version refuses the
# directory with a clear error. Formats 1 and 2 belong to level 1; each later level adds one.
FORMAT_VERSION = NEWEST_LEVEL + 1


class LogPosition(msgspec.Struct, frozen=True):
    """An index of the log and the term of the entry there; (0, 0) lies before the first entry."""

    index: LogIndex
    term: Term


NO_INDEX = LogIndex(0)
LOG_START = LogPosition(NO_INDEX, Term(0))


class Identity(msgspec.Struct, frozen=True):
    """The member's identity; `cluster_id` is "" until bootstrap or join, and then never changes.

    `incarnation` counts forced quorum recoveries; members of different incarnations refuse each
    other. `removed` is permanent. `level` is the highest cluster level of any data on this disk.
    """

    cluster_id: str
    member_id: MemberId
    incarnation: int = 0
    removed: bool = False
    level: int = FIRST_LEVEL


class SnapshotRecord(msgspec.Struct, frozen=True):
    """The metadata of the current snapshot file, including the checksum that verifies it."""

    index: LogIndex
    term: Term
    conf_state: ConfState
    size_bytes: int
    crc32c: int
    name: str


class StoredState(msgspec.Struct, frozen=True):
    """All of the durable state; `entries` begin right after `floor`.

    `floor` is the last compacted entry, or the snapshot that replaced the log. Its term serves
    Raft's consistency check for the next entry. It is never beyond the snapshot.
    """

    identity: Identity
    hard_state: HardState
    entries: list[Entry]
    snapshot: SnapshotRecord | None
    floor: LogPosition = LOG_START


class WriteBatch(msgspec.Struct, frozen=True):
    """One durable step, applied in this order: snapshot, entries, hard state, compaction.

    - `snapshot` becomes the current one and must be newer. If the stored log lacks its last entry
      (the log is shorter, or the term differs), the whole log is discarded.
    - `entries` are contiguous and replace the stored tail from `entries[0].index` on.
    - `compact_to` drops entries up to and including it, never beyond the current snapshot. 0, or an
      index that is already compacted, drops nothing.
    - `level` is the highest level of any data in the batch; it is stored in the identity first.
    """

    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    snapshot: Snapshot | None = None
    compact_to: LogIndex = NO_INDEX
    level: int = FIRST_LEVEL


class Storage(Protocol):
    """The durable state of one member."""

    def load(self) -> StoredState:
        """Verify and return the stored state; call it once, before any other method."""
        ...

    def set_identity(self, identity: Identity) -> None:
        """Durably store the cluster id, a later incarnation or the removal; idempotent.

        Raises `ForeignIdentity` if it contradicts the stored identity.
        """
        ...

    def write(self, batch: WriteBatch) -> None:
        """Write one batch, and return once it would survive a power cut."""
        ...

    def maintain(self, *, idle: bool) -> None:
        """Do the urgent housekeeping, and with `idle` also the deferrable part."""
        ...

    def read_snapshot(self) -> Snapshot:
        """Return the current snapshot with verified data; its index is 0 if there is none."""
        ...

    def close(self) -> None:
        """Release everything; safe to repeat."""
        ...


class StorageError(Exception):
    """Root of all errors of durable storage."""


class DataDirLocked(StorageError):
    """Another process uses the data directory."""

    def __init__(self, data_dir: Path, pid: int | None) -> None:
        holder = "another process" if pid is None else f"process {pid}"
        super().__init__(f"data directory {data_dir} is in use by {holder}")
        self.data_dir = data_dir
        self.pid = pid


class ForeignIdentity(StorageError):
    """The data directory belongs to another cluster or member."""

    def __init__(self, stored: Identity, asked: Identity) -> None:
        super().__init__(
            f"data belongs to cluster {stored.cluster_id!r}, member {stored.member_id:016x}; "
            f"refusing cluster {asked.cluster_id!r}, member {asked.member_id:016x}"
        )
        self.stored = stored
        self.asked = asked


class CorruptState(StorageError):
    """Durable state is damaged or lost: this member must not vote or serve ever again."""

    def __init__(self, damage: str) -> None:
        super().__init__(
            f"durable state is damaged: {damage}. Empty the data directory and let the member "
            "rejoin as a new one; what it had acknowledged may be lost here"
        )
        self.damage = damage


class FormatTooNew(StorageError):
    """The data was written by a newer version of parti."""

    def __init__(self, found: int) -> None:
        super().__init__(
            f"data has format version {found}, this program reads up to {FORMAT_VERSION}; "
            "run the newer program"
        )
        self.found = found


class DiskFull(StorageError):
    """The disk has no room for the batch; nothing of it was written."""


class WriteFailed(StorageError):
    """The disk or file system failed. The write's outcome is unknown, and the process must exit."""


class BatchRejected(StorageError):
    """The batch would corrupt the log or revoke a Raft promise; nothing of it was written.

    This is always a bug in the caller. It is not an assertion, because the damage would be durable.
    """


class StorageQueueFull(StorageError):
    """The writer's queue is full; the batch was not accepted."""
