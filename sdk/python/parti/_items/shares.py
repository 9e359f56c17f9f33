"""Reconciles the running items of one set in one owned partition with the store.

Invariants:
    - An item starts only after a linearizable read under this epoch has found it.
    - An item starts only after its previous coroutine has finished.
    - `serve` returns only after all coroutines have finished.
"""

import asyncio
import functools
import json
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar

from parti import _limits as limits
from parti._items.runs import Item, Job, Run
from parti._kv.values import Entry
from parti._serving.owned_partition import OwnedPartition
from parti_common.formats.items import fields_of, item_of

Read = Callable[[Sequence[bytes]], Awaitable[list[Entry | None]]]

# The tasks of items inherit this, so that `parti.nats.consume` finds their lease.
current_share: ContextVar[tuple[Job, OwnedPartition]] = ContextVar("parti_share")


class Share:
    """Starts and stops the items of one set in one partition as the store changes."""

    def __init__(self, job: Job, owned: OwnedPartition, names: set[bytes]) -> None:
        self._job = job
        self._owned = owned
        self._unsure = names
        self._wake = asyncio.Event()
        self._runs: dict[bytes, Run] = {}

    def recheck(self, name: bytes) -> None:
        """Schedule an item to be read from the store again."""
        self._unsure.add(name)
        self._wake.set()

    def stop_all(self) -> None:
        """Cancel all running items; they restart once this epoch has a lease again."""
        for run in self._runs.values():
            run.stop()

    async def serve(self, read: Read) -> None:
        """Read changed items and start or stop them until cancelled; then stop them all."""
        current_share.set((self._job, self._owned))
        try:
            while True:
                while self._unsure:
                    await self._owned.leased()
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
        item, version, is_valid = None, None, True
        if entry is not None:
            fields = fields_of(entry.value)
            spec = item_of(name, fields or {})
            text = None if fields is None else _text_of(spec.data)
            is_valid = text is not None
            item = Item(spec.name, self._owned.partition, self._owned.epoch, spec.data)
            # A weight change does not restart the item.
            version = entry.created, text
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
            run = Run(self._job, item, version, self._owned.may_run, is_valid=is_valid)
            self._runs[name] = run
            run.task.add_done_callback(functools.partial(self._ended, name, run))

    def _ended(self, name: bytes, run: Run, task: asyncio.Task[None]) -> None:
        """Read a cancelled item from the store again, so that it may restart. An item whose
        function returned is not restarted.
        """
        if (run.stopped or task.cancelled()) and self._runs.get(name) is run and run.task is task:
            if run.stopped:
                del self._runs[name]
            self.recheck(name)


def _text_of(data: object) -> str | None:
    """Return a text by which to compare an item's data, or None if it is too deep for Python.

    `repr` takes quadratic time in the depth, and Python 3.14 parses about 50,000 levels.
    """
    try:
        return json.dumps(data, check_circular=False)
    except RecursionError:
        return None
