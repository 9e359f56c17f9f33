"""The cluster's state machine: the ownership table and the key-value store, driven by one log.

An entry may hold commands for both; their first byte distinguishes them. A snapshot is the table
followed by the store's chunks. The snapshot that founded a cluster before 0.5 holds only a table,
and leaves the store empty.
"""

from collections.abc import Iterator, Sequence
from itertools import chain
from struct import Struct

from parti_kv.codec import is_kv
from parti_kv.store import KvStore
from parti_kv.txn import Answers
from parti_raft.confchange import ConfChange
from parti_raft.types import ConfState
from parti_shard.errors import MalformedFrameError
from parti_shard.ids import LogIndex
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine.table import Table
from parti_shard.state_machine.table_codec import level_of_state
from parti_shard.state_machine.table_machine import TableMachine

# The first byte of a snapshot that holds both the table and the store. A snapshot of the table
# alone never starts with this byte, so the two can be distinguished.
SNAPSHOT_MARK = 0x50
_HEAD = Struct("<BQ")  # The snapshot header: `SNAPSHOT_MARK` and the length of the encoded table.


class ClusterMachine:
    """Dispatches log entries to the table or the store. `origin` identifies this process's run."""

    def __init__(
        self, table: Table, store: KvStore, origin: int, newest_level: int = NEWEST_LEVEL
    ) -> None:
        self._table = TableMachine(table, newest_level)
        self._store = store
        self._origin = origin
        self._answered: list[tuple[int, Answers]] = []

    def take_answered(self) -> list[tuple[int, Answers]]:
        """Return the new results of this member's store requests, with their request numbers."""
        answered, self._answered = self._answered, []
        return answered

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        """Apply one entry; return the outcomes of each table batch, and None per store command."""
        outcomes: list[object] = []
        for command in commands:
            if is_kv(command):
                self._apply_kv(command)
                outcomes.append(None)
            else:
                outcomes.extend(self._table.apply(index, [command]))
                self._store.level = self._table.table.level
        if not commands or outcomes[-1] is None:
            self._table.apply(index, ())
        return outcomes

    def _apply_kv(self, command: bytes) -> None:
        applied = self._store.apply(command)
        if applied is not None and applied[0] == self._origin:
            self._answered.append(applied[1:])

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        """Apply a Raft configuration change to the table."""
        self._table.configured(index, change, conf)

    def freeze(self) -> Iterator[bytes]:
        """Return a point-in-time snapshot of table and store, as chunks to be consumed later."""
        return chain((snapshot_head(self._table.snapshot()),), self._store.freeze())

    def snapshot(self) -> bytes:
        """Return a complete snapshot of table and store."""
        return b"".join(self.freeze())

    def restore(self, index: LogIndex, data: bytes) -> None:
        """Replace the table and the store with a snapshot's content."""
        if data[:1] != bytes((SNAPSHOT_MARK,)):
            self._table.restore(index, data)
            self._store.level = self._table.table.level
            return
        table, store = split_snapshot(data)
        self._table.restore(index, table)
        self._store.level = self._table.table.level
        self._store.restore(store)


def snapshot_head(table: bytes) -> bytes:
    """Return the part of a snapshot that precedes the store's chunks, given the encoded table."""
    return _HEAD.pack(SNAPSHOT_MARK, len(table)) + table


def split_snapshot(data: bytes | memoryview) -> tuple[bytes, bytes]:
    """Return the encoded table and store of a snapshot. Raises MalformedFrameError."""
    if len(data) < _HEAD.size:
        raise MalformedFrameError("snapshot header is truncated")
    _, table_bytes = _HEAD.unpack_from(data)
    end = _HEAD.size + table_bytes
    return bytes(data[_HEAD.size : end]), bytes(data[end:])


def level_of_snapshot(data: bytes) -> int:
    """Return the level that a snapshot was written at, without restoring it."""
    marked = data[:1] == bytes((SNAPSHOT_MARK,))
    return level_of_state(data[_HEAD.size : _HEAD.size + 1] if marked else data[:1])
