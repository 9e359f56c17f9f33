"""Partition tasks: background work, such as feeds and items, that runs in each owned partition.

on_assigned -> `run_in` starts -> Revoke cancels it -> it returns -> on_revoked -> Released
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from parti._client import Client
from parti._serving.owned_partition import OwnedPartition
from parti_common.tasks import start_task


class PartitionTask(Protocol):
    """A component of the worker that runs one task in each owned partition."""

    def opened(self, client: Client) -> contextlib.AbstractAsyncContextManager[None]:
        """Return a context that spans from before the worker attaches until its last release.

        `Worker.stop` cancels the entry. An exception from it stops the worker.
        """
        ...

    async def run_in(self, owned: OwnedPartition) -> None:
        """Do the work of one partition. The task is cancelled once, when the epoch starts to end.

        An exception from it stops the worker.
        """
        ...


@contextlib.asynccontextmanager
async def opened(
    partition_tasks: Sequence[PartitionTask], address: str, stopping: asyncio.Event
) -> AsyncIterator[None]:
    """Enter the contexts of all partition tasks with one client; stop entering on `stopping`."""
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

    watcher = start_task(expire())
    try:
        async with bound:
            yield
    except TimeoutError:
        if not bound.expired():
            raise
    finally:
        watcher.cancel()
