"""Entities in unit tests: a fake sidecar, the real worker, and a clock that the test controls.

async with Sandbox(Cart) as sandbox:
    cart = sandbox.entity(Cart, "alice")
    await cart.add("apple")
    await sandbox.advance(timedelta(days=1))
    assert await cart.total() == 0
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any, Self, TypeVar

from parti._arguments import seconds
from parti._client import Client
from parti.entities._model.entity import Entity
from parti.entities._runtime.python.shape_check import check_shapes
from parti.entities._runtime.worker import EntityWorker
from parti.entities.stores import Store
from parti.entities.stores.sqlite import MemoryStore
from parti.testing import FakeSidecar

__all__ = ["Sandbox", "check_shapes"]

E = TypeVar("E", bound=Entity)


class Sandbox:
    """A cluster of one member in this process. `options` are passed to `EntityWorker`.

    Its `client` is a `parti.Client`, with which a test can also cancel a turn.
    """

    client: Client
    worker: EntityWorker

    def __init__(
        self,
        *kinds: type[Entity],
        store: Store | str | None = None,
        partitions: int = 4,
        now: datetime | None = None,
        **options: Any,
    ) -> None:
        self.sidecar = FakeSidecar(partitions=partitions)
        self._kinds = kinds
        self._now_s = float(int(time.time())) if now is None else now.timestamp()
        self._options: dict[str, Any] = {"clock": lambda: self._now_s, **options}
        self._options["store"] = MemoryStore() if store is None else store
        self._open = contextlib.AsyncExitStack()

    async def __aenter__(self) -> Self:
        """Start, and wait until every partition is served."""
        async with contextlib.AsyncExitStack() as opening:
            self._open = opening
            await self._open.enter_async_context(self.sidecar)
            self.client = await self._open.enter_async_context(Client(self.sidecar.address))
            await self._start_worker()
            self._open = self._open.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._open.aclose()

    def entity(
        self,
        kind: type[E],
        key: str,
        *,
        call_id: str | None = None,
        timeout: float | timedelta = 30.0,
        headers: Mapping[str, str] | None = None,
    ) -> E:
        """Return a proxy for an entity, as `Client.entity` does."""
        return self.client.entity(kind, key, call_id=call_id, timeout=timeout, headers=headers)

    async def advance(self, span: float | timedelta = 0) -> None:
        """Advance the clock in one step, and wait until all due reminders and tells have run."""
        self._now_s += seconds(span, "span")
        await self.worker.settle()

    async def move(self, key: str) -> None:
        """Move the partition of a key, so that its entities are loaded from the database again."""
        await self.sidecar.move(self.sidecar.partition_of(key))

    async def restart(self, *kinds: type[Entity], after: float | timedelta = 0) -> None:
        """Stop the worker, advance the clock by `after`, and start one with the given or same
        kinds.
        """
        await self.worker.stop()
        self._kinds = kinds or self._kinds
        self._now_s += seconds(after, "span")
        await self._start_worker()

    async def _start_worker(self) -> None:
        self.worker = EntityWorker(*self._kinds, address=self.sidecar.address, **self._options)
        await self._open.enter_async_context(self.worker)
        await self.worker.ready()
        await self.sidecar.wait_started(60)
