"""`parti.heartbeats` reads each kind of stream with a timeout that leaves it open."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from datetime import timedelta

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.parti.streaming_helpers import serving
from tests.support.waiting import until

END = "the stream has ended"
RUNNING = []


class Room(parti.Entity):
    last: str = "empty"

    async def say(self, text: str) -> None:
        self.last = text

    @parti.shared
    async def follow(self) -> AsyncIterator[str]:
        RUNNING.append(self.key)
        try:
            async for _ in self.changes():
                if self.last == "refuse":
                    raise parti.EntityError("closed")
                if self.last == "end":
                    return
                yield self.last
        finally:
            RUNNING.remove(self.key)

    @parti.shared(fan_out=True)
    async def share(self) -> AsyncIterator[str]:
        async for last in self.follow():
            yield last


async def step(stream):
    if isinstance(stream, AsyncIterator):
        return await anext(stream, END)
    return await asyncio.to_thread(next, stream, END)


async def chunk_of(stream):
    while (chunk := await step(stream)) is None:
        pass
    return chunk


async def close(stream):
    await (stream.aclose() if hasattr(stream, "aclose") else asyncio.to_thread(stream.close))


@pytest.fixture
async def box():
    async with Sandbox(Room, partitions=1) as sandbox:
        yield sandbox


@pytest.fixture(params=["async", "blocking"])
def client(request, box):
    if request.param == "async":
        yield box.client
    else:
        with parti.SyncClient(box.sidecar.address) as blocking:
            yield blocking


@pytest.mark.parametrize("method", ["follow", "share"])
async def test_a_subscription_outlives_timeouts_and_ends_with_its_reader(box, client, method):
    stream = parti.heartbeats(getattr(client.entity(Room, "a"), method)(), every=0.002)
    assert await chunk_of(stream) == "empty"
    for text in "abc":
        assert [await step(stream), await step(stream)] == [None, None]
        await box.entity(Room, "a").say(text)
        assert await chunk_of(stream) == text
    assert await step(stream) is None
    assert RUNNING == ["a"]
    await close(stream)
    await until(lambda: not RUNNING)


async def test_a_chunk_does_not_wait_for_the_timeout_and_closing_after_it_closes(client):
    events = parti.events(client.entity(Room, "a").follow())
    stream = parti.heartbeats(events, every=timedelta(hours=1))
    assert (await step(stream)).value == "empty"
    await close(stream)
    await until(lambda: not RUNNING)
    assert await step(events) == END


@pytest.mark.parametrize("word", ["end", "refuse"])
async def test_the_end_and_the_error_of_a_stream_reach_the_reader(box, client, word):
    stream = parti.heartbeats(client.entity(Room, "a").follow(), every=0.002)
    assert await chunk_of(stream) == "empty"
    await box.entity(Room, "a").say(word)
    if word == "refuse":
        with pytest.raises(parti.EntityError, match="closed"):
            await chunk_of(stream)
    assert await chunk_of(stream) == END


async def test_a_stream_that_was_begun_continues_also_if_only_its_reader_holds_it(box, client):
    states = client.entity(Room, "a").follow()
    assert await step(states) == "empty"
    stream = parti.heartbeats(states, every=0.002)
    del states
    assert await step(stream) is None
    await box.entity(Room, "a").say("hi")
    assert await chunk_of(stream) == "hi"
    del stream
    await until(lambda: not RUNNING)


async def test_a_watch_of_the_store_has_heartbeats(box, client):
    revision = await box.client.kv.put("a", "old")
    stream = parti.heartbeats(client.kv.watch("a", after=revision), every=0.002)
    assert await step(stream) is None
    await box.client.kv.put("a", "new")
    assert (await chunk_of(stream)).value == b"new"
    await close(stream)


async def test_cancelling_a_reader_closes_the_stream(box):
    stream = parti.heartbeats(box.entity(Room, "a").follow(), every=3_600)
    assert await anext(stream) == "empty"
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(stream), 0.002)
    await until(lambda: not RUNNING)


async def test_closing_a_blocking_client_ends_its_reader(box, caplog):
    with parti.SyncClient(box.sidecar.address) as client:
        stream = parti.heartbeats(client.entity(Room, "a").follow(), every=0.002)
        assert [await chunk_of(stream), await step(stream)] == ["empty", None]
    with pytest.raises(RuntimeError, match="closed"):
        next(stream)
    await until(lambda: not RUNNING)
    assert not [record for record in caplog.records if record.name == "asyncio"]


@pytest.mark.parametrize("is_blocking", [False, True])
async def test_a_streamed_reply_loses_no_chunk(is_blocking):
    async with serving("fake") as setup:
        with parti.SyncClient(setup.client.address) as blocking:
            client = blocking if is_blocking else setup.client
            reply = client.stream(key="k", payload="a,b,c,wait,d,endless")
            assert await step(reply) == b"a"
            stream = parti.heartbeats(reply, every=0.002)
            assert [await chunk_of(stream), await chunk_of(stream)] == [b"b", b"c"]
            assert await step(stream) is None
            setup.script.go.set()
            assert await chunk_of(stream) == b"d"
            await close(stream)
            await until(lambda: setup.script.log[-1].startswith("end"))


@pytest.mark.parametrize("stream", [[1], iter([1]), (x for x in [1]), None])
def test_other_iterators_are_refused(stream):
    with pytest.raises(TypeError, match="a stream that a client has returned"):
        parti.heartbeats(stream, every=1)


@pytest.mark.parametrize(
    ("every", "kind"), [(0, ValueError), (-1, ValueError), (None, TypeError), ("1", TypeError)]
)
def test_the_interval_must_be_a_positive_time(every, kind):
    with pytest.raises(kind, match="interval of heartbeats"):
        parti.heartbeats([], every=every)
