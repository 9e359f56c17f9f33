"""What the body of `async with Worker` sees when its worker fails."""

import asyncio
import contextlib

import pytest

from parti import Worker, WorkerReplaced
from tests.parti.recording import echo
from tests.support.waiting import until


@pytest.fixture
async def replace(sidecar):
    """Return a function that makes a worker fail, by starting another one beside it."""
    successor = Worker(echo, sidecar.address)
    running = []

    async def start_successor(worker):
        await worker.ready()
        running.append(asyncio.create_task(successor.run()))

    yield start_successor
    await successor.stop()
    await asyncio.gather(*running)


async def waits(worker):
    await asyncio.Event().wait()


async def swallows_the_cancellation(worker):
    with contextlib.suppress(asyncio.CancelledError):
        await waits(worker)


async def stops_the_worker_in_its_cleanup(worker):
    try:
        await waits(worker)
    finally:
        with contextlib.suppress(WorkerReplaced):
            await worker.stop()


async def waits_in_a_group(worker):
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(waits(worker))


@pytest.mark.parametrize(
    "body", [waits, swallows_the_cancellation, stops_the_worker_in_its_cleanup, waits_in_a_group]
)
async def test_the_block_is_cancelled_and_raises_the_error(sidecar, replace, body):
    async with asyncio.timeout(30) as limit:
        with pytest.raises(WorkerReplaced):  # noqa: PT012
            async with Worker(echo, sidecar.address) as worker:
                await replace(worker)
                await body(worker)
    assert (limit.expired(), asyncio.current_task().cancelling()) == (False, 0)


async def test_the_block_of_a_healthy_worker_runs_to_its_end(sidecar):
    async with Worker(echo, sidecar.address) as worker:
        await worker.ready()
        await sidecar.stop()  # which the worker outlasts
        await sidecar.start()
        await until(lambda: worker.counts.attaches == 2)
        await asyncio.create_task(worker.stop())
        await asyncio.sleep(0)
    assert not asyncio.current_task().cancelling()


async def test_a_body_that_stops_its_worker_gets_the_error_from_that_call(sidecar):
    class Failing(Worker):
        async def _serve(self):
            await super()._serve()
            raise OSError("while stopping")

    async with Failing(echo, sidecar.address) as worker:
        await worker.ready()
        with pytest.raises(OSError, match="while stopping"):
            await worker.stop()


async def test_a_cancellation_from_outside_stays_one(sidecar):
    async def serve():
        async with Worker(echo, sidecar.address) as worker:
            await waits(worker)

    serving = asyncio.create_task(serve())
    await sidecar.wait_started()
    serving.cancel()
    await asyncio.wait({serving})
    assert serving.cancelled()


async def test_another_task_may_leave_the_block(sidecar, replace, caplog):
    """The fixtures of pytest-asyncio do so."""
    worker = await asyncio.create_task(Worker(echo, sidecar.address).__aenter__())
    await replace(worker)
    await until(lambda: "the worker has ended" in caplog.text)
    with pytest.raises(WorkerReplaced):
        await worker.__aexit__(None, None, None)
