"""`Admin.Backup`: stream a backup file of this member's state, after a linearizable read.

Freezing the state copies only references. Each chunk is encoded when the caller has room for it, so
the member keeps running and never holds the whole file.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator

from msgspec.structs import asdict

from parti_common.formats import checkpoints, items
from parti_common.formats.backups import SAVE_S_MAX, Summary, encode_backup
from parti_common.version import VERSION
from parti_kv.store import KvStore
from parti_proto import admin_pb2
from parti_shard.errors import Reason, refuse
from parti_shard.state_machine.cluster_machine import ClusterMachine
from parti_shard.state_machine.table import Table
from parti_sidecar.app_api.table_messages import table_of
from parti_sidecar.kv_api.calls import KvCalls
from parti_sidecar.rpc.grpc_streams import StreamWriter
from parti_sidecar.running.sidecar import RunningSidecar

# Limits concurrent backups: each keeps in memory the values overwritten while it runs.
RUNNING_MAX = 2
READ_TIMEOUT_MS = 5_000
CHUNK_BYTES_MAX = 256 << 10

Write = Callable[[admin_pb2.BackupChunk], Awaitable[None]]


class Backups:
    """Streams backups, at most `RUNNING_MAX` at a time."""

    def __init__(self, sidecar: RunningSidecar) -> None:
        self._sidecar = sidecar
        self._running = 0

    async def stream(self, write: Write) -> None:
        """Pass the chunks of one backup to `write`. Raises PartiError."""
        if self._running >= RUNNING_MAX:
            refuse(Reason.OVERLOADED, f"{RUNNING_MAX} backups are running here: try again later")
        self._running += 1
        try:
            async with asyncio.timeout(SAVE_S_MAX):
                await self._stream(write)
        except TimeoutError:
            refuse(Reason.DEADLINE_EXCEEDED, f"the backup was not read within {SAVE_S_MAX} s")
        finally:
            self._running -= 1

    async def _stream(self, write: Write) -> None:
        table = table_of(self._sidecar)
        store = await KvCalls(self._sidecar).read(READ_TIMEOUT_MS)
        summary = summarize(table, store, time.time_ns() // 1_000_000)
        chunks = _chunks(summary, ClusterMachine(table, store, origin=0).freeze())
        writer = StreamWriter(write, lambda: next(chunks, None))
        await writer.run()


def _chunks(summary: Summary, state: Iterator[bytes]) -> Iterator[admin_pb2.BackupChunk]:
    for piece in encode_backup(summary, state):
        for start in range(0, len(piece), CHUNK_BYTES_MAX):
            data = piece[start : start + CHUNK_BYTES_MAX]
            yield admin_pb2.BackupChunk(data=data, estimated_bytes=summary.store_bytes)


def summarize(table: Table, store: KvStore, now_unix_ms: int) -> Summary:
    """Return the summary of a backup of this table and store."""
    return Summary(
        cluster_id=table.cluster_id,
        taken_unix_ms=now_unix_ms,
        version=VERSION,
        level=table.level,
        partitions=table.partitions,
        keys=len(store),
        items=_count(store, items.PREFIX),
        feed_positions=_count(store, checkpoints.PREFIX.encode()),
        store_bytes=store.bytes_used - store.sessions.size_bytes - store.locks.size_bytes,
        revision=store.revision,
        highest_epoch=max(table.epoch),
        policy=asdict(table.policy),
    )


def _count(store: KvStore, prefix: bytes) -> int:
    # UTF-8 names never contain 0xff, so this range covers all keys with the prefix.
    return store.count(prefix, prefix + b"\xff")
