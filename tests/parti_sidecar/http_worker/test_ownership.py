"""`GET /v1/ownership` tells an HTTP worker its epochs and the end of its lease."""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager, closing
from unittest.mock import Mock

import pytest

from parti_common.net.addresses import split_address
from parti_shard.errors import PartiError, Reason
from parti_sidecar.http_api import ownership
from parti_sidecar.http_api.ownership import STREAMS_MAX, Ownership
from tests.parti_sidecar.driver_harness import DEADLINE_S
from tests.parti_sidecar.http_rig import running

REQUEST = b"GET /v1/ownership HTTP/1.1\r\nHost: localhost\r\n\r\n"


@asynccontextmanager
async def following(rig):
    """Yield a function that returns the first further event for which a condition holds."""
    reader, writer = await asyncio.open_connection(*split_address(rig.address))

    async def event_with(condition):
        async with asyncio.timeout(DEADLINE_S):
            async for line in reader:
                if line.startswith(b"data: ") and condition(data := json.loads(line[6:])):
                    return data
        raise AssertionError("the stream has ended")

    with closing(writer):
        writer.write(REQUEST)
        yield event_with


def epochs(wanted):
    return lambda data: data.get("epochs") == wanted


async def test_an_epoch_is_listed_until_its_delete_is_answered():
    async with running(1, worker_partitions_path="/p") as rig:
        (await rig.app.requests.get()).answer()
        assert (await asyncio.gather(rig.send(0), answer_next(rig)))[1] == "POST /messages"
        rig.revoke(0)
        delete = await rig.app.requests.get()
        async with following(rig) as event_with:
            assert (await event_with(bool))["epochs"] == {"0": 1}
            delete.answer()
            await event_with(epochs({}))
            await rig.grant_again()
            await event_with(epochs({"0": 2}))


async def answer_next(rig):
    request = await rig.app.requests.get()
    request.answer()
    return request.line


async def test_an_epoch_that_is_cut_off_disappears_without_a_delete():
    async with running(2, worker_partitions_path="/p") as rig, following(rig) as event_with:
        await event_with(epochs({"0": 1, "1": 1}))
        assert [(await answer_next(rig))[:3] for _ in range(2)] == ["PUT", "PUT"]
        hanging = rig.send(0)
        await rig.app.requests.get()
        rig.revoke(0)
        rig.passes(60_000)
        await event_with(epochs({"1": 1}))
        await hanging
        assert rig.app.requests.empty()


async def test_a_detached_worker_owns_nothing():
    async with running(1) as rig, following(rig) as event_with:
        await event_with(epochs({"0": 1}))
        await rig.app.aclose()
        rig.passes(1_000)
        assert (await event_with(epochs({})))["valid_ms"] == 0


async def test_the_lease_counts_from_the_request_on_the_clock_of_applications(monkeypatch):
    clocks = {"lease": 5_000, "monotonic": 70}
    monkeypatch.setattr(ownership, "_monotonic_ms", lambda: clocks["monotonic"])
    state, owned = Ownership(lambda: clocks["lease"]), {7: 3}
    state.update(owned, 7_000)
    stream = await state.watch(Mock(), {})
    await anext(stream)
    assert await anext(stream) == b'data: {"valid_ms":1998,"epochs":{"7":3}}\n\n'
    clocks.update(lease=65_500, monotonic=570)  # half a second, and a minute of suspend
    state.update(owned, 67_500)
    assert await anext(stream) == b'data: {"valid_ms":2498}\n\n'
    state.update(owned, 65_000)
    assert await anext(stream) == b'data: {"valid_ms":0}\n\n'
    await stream.aclose()


async def test_streams_are_limited_and_need_an_http_worker():
    with pytest.raises(PartiError, match="worker_url"):
        await Ownership(int, has_worker=False).watch(Mock(), {})
    state = Ownership(int)
    async with AsyncExitStack() as stack:
        for _ in range(STREAMS_MAX):
            stream = await state.watch(Mock(), {})
            stack.push_async_callback(stream.aclose)
            await anext(stream)
        with pytest.raises(PartiError) as refused:
            await state.watch(Mock(), {})
        assert refused.value.failure.reason is Reason.OVERLOADED
    await (await state.watch(Mock(), {})).aclose()
