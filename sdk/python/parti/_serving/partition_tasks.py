"""Companions: what runs beside the messages of a partition for as long as it is owned here.

on_assigned -> `run_in` begins -> Revoke: it is cancelled -> it ends -> on_revoked -> Released
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from parti._client import Client
from parti._serving.owned_partition import OwnedPartition


class PartitionTask(Protocol):
    """A part of the worker that has work of its own in each owned partition."""

    def opened(self, client: Client) -> contextlib.AbstractAsyncContextManager[None]:
        """Entered before the worker attaches, left after its last partition is released.

        `stop` cancels the entering; what it raises ends the worker.
        """
        ...

    async def run_in(self, owned: OwnedPartition) -> None:
        """Run in a task of its own, which is cancelled once: when the epoch begins to end.

        What it raises ends the worker.
        """
        ...


@contextlib.asynccontextmanager
async def opened(
    partition_tasks: Sequence[PartitionTask], address: str, stopping: asyncio.Event
) -> AsyncIterator[None]:
    """Open them all around one client, or as many as there was time for until `stopping`."""
    async with contextlib.AsyncExitStack() as stack:
        if partition_tasks:
            client = await stack.enter_async_context(Client(address))
            async with _until(stopping):
                for task in partition_tasks:
                    await stack.enter_async_context(task.opened(client))
        yield


@contextlib.asynccontextmanager
async def _until(event: asyncio.Event) -> AsyncIterator[None]:
    """Leave the block early when the event is set."""
    bound = asyncio.timeout(None)

    async def expire() -> None:
        await event.wait()
        bound.reschedule(0)

    watcher = asyncio.ensure_future(expire())
    try:
        async with bound:
            yield
    except TimeoutError:
        if not bound.expired():
            raise
    finally:
        watcher.cancel()
