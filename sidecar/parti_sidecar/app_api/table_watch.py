"""Delivers table changes to one watcher, at the rate at which it reads them.

Changed partitions accumulate in a set during a write, so the latest state is always sent. Above a
limit the set is dropped and the whole table is sent, which bounds a slow watcher's memory.
"""

import asyncio
from collections.abc import Sequence

from parti_proto import app_pb2
from parti_shard.ids import PartitionId
from parti_shard.state_machine.table import Table
from parti_sidecar.app_api.table_messages import changed_table, whole_table
from parti_sidecar.running.sidecar import RunningSidecar

PENDING_PARTITIONS_MAX = 4_096  # changes a watcher may fall behind before it gets a whole table


class TableWatch:
    """The changes not yet sent to one watcher. Its first event is the whole table."""

    def __init__(self, sidecar: RunningSidecar, table: Table) -> None:
        self._table = table
        self._pending: set[PartitionId] = set()
        self._whole = True
        self._changed = asyncio.Event()
        self._changed.set()
        self.close = sidecar.on_table_changed(self._on_change)

    async def next_event(self) -> app_pb2.TableEvent:
        """Wait for the next change."""
        await self._changed.wait()
        self._changed.clear()
        pending, self._pending = self._pending, set()
        if self._whole:
            self._whole = False
            return await whole_table(self._table)
        return changed_table(self._table, sorted(pending))

    def _on_change(self, partitions: Sequence[PartitionId]) -> None:
        if not self._whole:
            self._pending.update(partitions)
            if len(self._pending) > PENDING_PARTITIONS_MAX:
                self._pending.clear()
                self._whole = True
        self._changed.set()
