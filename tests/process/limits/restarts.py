"""Restarts workers as a kubelet does, so that a partition which has killed one need not wait."""

import asyncio
from contextlib import asynccontextmanager

import parti
from tests.support.waiting import eventually


@asynccontextmanager
async def restarting(harness):
    """Start the workers that have ended, for as long as the block runs."""
    is_over = asyncio.Event()

    async def restart():
        while not is_over.is_set():
            await asyncio.to_thread(harness.cluster.start_ended)
            await asyncio.sleep(0.2)

    task = asyncio.create_task(restart())
    try:
        yield
    finally:
        is_over.set()
        await task


async def once_served(call):
    """Return the result of a call, which is retried while its partition is confined."""
    results = []

    async def succeeds():
        try:
            results.append(await call())
        except parti.NotExecuted as error:
            if error.reason is not parti.Reason.NO_WORKER:
                raise
        return results

    await eventually(succeeds, "the partition is served again")
    return results[0]
