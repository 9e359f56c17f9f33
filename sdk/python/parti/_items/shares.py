"""The items of one set in one owned partition: what runs is made what the store says.

Invariants:
    - An item starts only after a linearizable read under this epoch has found it.
    - It starts only when its former coroutine has ended.
    - `serve` ends only when all coroutines have.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Sequence

from parti import _limits as limits
from parti._items.runs import Item, Job, Run
from parti._kv.values import Entry
from parti._serving.owned_partition import OwnedPartition
from parti_common.formats.items import read_item

Read = Callable[[Sequence[bytes]], Awaitable[list[Entry | None]]]


class Share:
    """See the module's docstring."""

    def __init__(self, job: Job, owned: OwnedPartition, names: set[bytes]) -> None:
        self._job = job
        self._tenure = owned
        self._unsure = names
        self._wake = asyncio.Event()
        self._runs: dict[bytes, Run] = {}

    def look_at(self, name: bytes) -> None:
        """Have an item read again."""
        self._unsure.add(name)
        self._wake.set()

    def stop_all(self) -> None:
        """Cancel what runs; it starts again when this epoch has a lease."""
        for run in self._runs.values():
            run.stop()

    async def serve(self, read: Read) -> None:
        """Run until cancelled."""
        try:
            while True:
                while self._unsure:
                    await self._tenure.leased()
                    count = min(len(self._unsure), limits.ITEM_READ_BATCH)
                    names = [self._unsure.pop() for _ in range(count)]
                    for name, entry in zip(names, await read(names), strict=True):
                        self._settle(name, entry)
                self._wake.clear()
                await self._wake.wait()
        finally:
            self.stop_all()
            if self._runs:
                await asyncio.wait([run.task for run in self._runs.values()])

    def _settle(self, name: bytes, entry: Entry | None) -> None:
        item, version = None, None
        if entry is not None:
            spec = read_item(name, entry.value)
            item = Item(spec.name, self._tenure.partition, self._tenure.epoch, spec.data)
            version = entry.created, repr(spec.data)  # a new weight is no reason to start again
        if (run := self._runs.get(name)) is not None:
            if run.version == version:
                if run.interrupted:
                    run.restart()
                    run.task.add_done_callback(functools.partial(self._ended, name, run))
                return
            if not run.task.done():
                run.stop()
                return
            del self._runs[name]
        if item is not None:
            run = self._runs[name] = Run(self._job, item, version, self._tenure.may_run)
            run.task.add_done_callback(functools.partial(self._ended, name, run))

    def _ended(self, name: bytes, run: Run, task: asyncio.Task[None]) -> None:
        """One that returned by itself stays listed, so that it is not started again."""
        if (run.stopped or task.cancelled()) and self._runs.get(name) is run and run.task is task:
            if run.stopped:
                del self._runs[name]
            self.look_at(name)
