"""The errors that pending calls get when their client is closed."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any

import pytest

from parti import Client, NotExecuted, Reason, UnknownOutcome
from parti.testing import FakeSidecar

Wait = Callable[[Client], Coroutine[Any, Any, object]]


async def last_of(stream: AsyncGenerator[object]) -> object:
    """Iterate over an endless stream."""
    return [each async for each in stream]


async def outcome(client: Client, wait: Wait) -> object:
    """Close a client while a task waits."""
    waiting = asyncio.ensure_future(wait(client))
    await asyncio.sleep(0)  # let the task start
    await client.close()
    (result,) = await asyncio.gather(waiting, return_exceptions=True)
    return result


@pytest.mark.parametrize(
    "wait",
    [
        lambda client: last_of(client.watch_table()),
        lambda client: last_of(client.kv.watch()),
        lambda client: client.elect("l").leader(),
        lambda client: client.lock("l").acquire(),
        lambda client: client.kv.get("k"),
        lambda client: client.kv.get("k", stale=True),
        lambda client: client.kv.page(),
        lambda client: client.kv.put("k", "v"),
        lambda client: client.locate(key="k"),
        lambda client: client.send(key="k"),
    ],
)
@pytest.mark.parametrize("served", [False, True])
async def test_pending_calls_raise_when_the_client_is_closed(
    sidecar: FakeSidecar, wait: Wait, *, served: bool
) -> None:
    if not served:
        await sidecar.stop()
    async with Client(sidecar.address) as client:
        error = await outcome(client, wait)
    assert isinstance(error, NotExecuted)
    assert error.reason is Reason.DRAINING


async def test_a_store_that_outlives_its_client_opens_nothing(sidecar: FakeSidecar) -> None:
    async with Client(sidecar.address) as client:
        store = client.kv
        await store.put("k", "v")
        await store.get("k", stale=True)
    before = asyncio.all_tasks()
    for asking in (store.get("k"), store.get("k", stale=True), store.put("k", "w")):
        with pytest.raises(NotExecuted, match="the client is closed"):
            await asking
    assert asyncio.all_tasks() <= before


async def test_a_cancelled_close_also_fails_pending_calls(sidecar: FakeSidecar) -> None:
    sidecar.hold()
    client = await Client(sidecar.address).__aenter__()
    sending = asyncio.ensure_future(client.send(partition=0, idempotent=True))
    await sidecar.wait_until(lambda: sidecar.parked_count == 1, 5)
    closing = asyncio.ensure_future(client.close())
    await asyncio.sleep(0)
    closing.cancel()
    async with asyncio.timeout(5):
        with pytest.raises(UnknownOutcome, match="the client is closed"):
            await sending


async def test_a_cancelled_caller_gets_cancelled_error_not_a_closed_client(
    sidecar: FakeSidecar,
) -> None:
    async with Client(sidecar.address) as client:
        waiting = asyncio.ensure_future(last_of(client.kv.watch()))
        await asyncio.sleep(0)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
