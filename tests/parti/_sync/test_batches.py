"""A blocking iterator switches threads once for all elements that have arrived."""

from __future__ import annotations

import asyncio
import itertools
import random
import threading
from collections.abc import AsyncIterator

import pytest

import parti
from parti._sending.chunks import ChunkBuffer
from parti._sync import batches
from parti._sync.loop_thread import LoopThread
from parti.entities.testing import Sandbox
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until

COUNT = 100
WAIT_S = 60.0


class Counter(parti.Entity):
    async def count(self) -> AsyncIterator[int]:
        for number in range(COUNT):
            yield number


@pytest.fixture
def switches(monkeypatch):
    calls, call = [], LoopThread.call
    monkeypatch.setattr(LoopThread, "call", lambda *args: calls.append(None) or call(*args))
    return calls


@pytest.fixture
def whole_replies(monkeypatch):
    """Let a streamed reply be read only when all its chunks have arrived."""
    wait = ChunkBuffer.wait

    async def wait_for_all(buffer):
        buffer.start()
        await until(lambda: buffer.outcome is not None)
        return await wait(buffer)

    monkeypatch.setattr(ChunkBuffer, "wait", wait_for_all)


@pytest.fixture
def loop():
    made = LoopThread()
    yield made
    made.stop()


ITERATORS = {
    "range": lambda client: (item.entry.value[0] for item in client.kv.range("k")),
    "watch": lambda client: (change.value[0] for change in client.kv.watch("k", after=0)),
    "entity": lambda client: client.entity(Counter, "a").count(),
    "events": lambda client: (x.value for x in parti.events(client.entity(Counter, "a").count())),
    "heartbeats": lambda client: (
        change.value[0] for change in parti.heartbeats(client.kv.watch("k", after=0), every=WAIT_S)
    ),
}


@pytest.mark.usefixtures("whole_replies")
@pytest.mark.parametrize("name", ITERATORS)
async def test_elements_that_have_arrived_share_a_switch(name, switches):
    """A page or a watch's reply has all keys, because one transaction has written them."""

    def read(address):
        with parti.SyncClient(address) as client:
            client.kv.txn(then=[parti.kv.Put(f"k{n:03}", bytes([n])) for n in range(COUNT)])
            switches.clear()
            elements = ITERATORS[name](client)
            return [*itertools.islice(elements, COUNT)], len(switches)

    async with Sandbox(Counter, partitions=1) as box:
        elements, count = await asyncio.to_thread(read, box.sidecar.address)
    assert elements == [*range(COUNT)]
    assert count == (2 if name in ("watch", "heartbeats") else 1), "a watch also has to start"


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(20, new=500))
async def test_batches_hold_every_element_before_the_end_or_the_error(seed, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_MAX", 4)
    rng, produced, seen = random.Random(seed), [], []
    count, error = rng.randrange(30), rng.choice((None, KeyError, asyncio.CancelledError))

    async def pause():
        for _ in range(rng.choice((0, 0, 0, 1, 5))):
            await asyncio.sleep(0)

    async def stream():
        for number in range(count):
            await pause()
            produced.append(number)
            yield number
        await pause()
        if error:
            raise error

    raised = None
    try:
        async for batch in batches.arrived_together(stream()):
            assert 0 < len(batch) <= 4
            seen += batch
            await pause()
            assert len(produced) <= len(seen) + 1
    except (KeyError, asyncio.CancelledError) as caught:
        raised = type(caught)
    assert (seen, raised) == ([*range(count)], error)


def test_an_element_does_not_wait_for_the_next_and_closing_ends_that_wait(loop):
    closed = threading.Event()

    async def stream():
        try:
            yield 1
            await asyncio.Event().wait()
        finally:
            closed.set()

    elements = loop.iterate(stream(), read_ahead=True)
    assert next(elements) == 1
    elements.close()
    assert closed.is_set()


async def three():
    yield [1, 2, 3]


def test_heartbeats_begin_with_the_elements_that_were_fetched(loop):
    elements = loop.iterate_batches(three())
    assert next(elements) == 1
    assert [*parti.heartbeats(elements, every=WAIT_S)] == [2, 3]


def test_fetched_elements_are_not_yielded_after_the_client_has_closed():
    loop = LoopThread()
    elements = loop.iterate_batches(three())
    assert next(elements) == 1
    loop.stop()
    with pytest.raises(RuntimeError, match="closed"):
        next(elements)
