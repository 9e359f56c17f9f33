"""The readers of a method with `fan_out` share one subscription of their client."""

from __future__ import annotations

import asyncio
import gc
import random
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.sending import Received
from parti.entities.testing import Sandbox, check_shapes
from tests.support.waiting import until

RUNNING: Counter[tuple] = Counter()
PARENT = f"00-{'a' * 32}-{'b' * 16}-01"


class Room(parti.Entity):
    posts: list[str] = []

    async def say(self, text: str = "hi") -> None:
        self.posts.append(text)

    @parti.shared(fan_out=True)
    async def follow(self, view: object = 0) -> AsyncIterator[list[str]]:
        name = self.key, repr(view), *self.headers.values()
        RUNNING[name] += 1
        try:
            async for _ in self.changes():
                yield self.posts
                match self.posts[-1:]:
                    case ["refuse"]:
                        raise parti.EntityError(["closed"])
                    case ["fail"]:
                        raise KeyError("a bug")
                    case ["end"]:
                        return
        finally:
            RUNNING[name] -= 1

    @parti.shared()
    async def relay(self) -> AsyncIterator[list[str]]:
        async with aclosing(self.entity(Room, self.key).follow()) as chunks:
            async for posts in chunks:
                yield posts


@pytest.fixture
async def box():
    RUNNING.clear()
    async with Sandbox(Room, partitions=1) as sandbox:
        yield sandbox


@pytest.fixture
async def reader(box):
    async with AsyncExitStack() as stack:

        def make(key="a", view=0, **options):
            chunks = box.entity(Room, key, **options).follow(view)
            stack.push_async_callback(chunks.aclose)
            return chunks

        yield make


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(6))
async def test_the_owner_runs_one_subscription_for_each_distinct_call(box, reader, seed):
    rng, posts, readers = random.Random(seed), Counter(), {}
    for _ in range(50):
        key, step = (
            rng.choice("ab"),
            rng.choices(("join", "leave", "say", "move"), (12, 6, 4, 1))[0],
        )
        if step == "join":
            view, own = rng.choice((1, True)), rng.choice(({}, {"user": "ann"}, {"user": "bob"}))
            trace = rng.choice(({}, {"Traceparent": PARENT, "baggage": f"n={len(readers)}"}))
            chunks = reader(key, view, headers=own | trace, timeout=rng.uniform(30, 60))
            readers[chunks] = key, repr(view), *own.values()
            assert await anext(chunks) == ["hi"] * posts[key]
        elif step == "leave" and readers:
            del readers[chunks := rng.choice([*readers])]
            await chunks.aclose()
        elif step == "say":
            await box.entity(Room, key).say()
            posts[key] += 1
            for chunks in (x for x, name in readers.items() if name[0] == key):
                seen = await anext(chunks)
                assert seen == ["hi"] * posts[key]
                seen.clear()  # which no other reader notices
        elif step == "move":
            await box.move(key)
        await until(lambda: Counter({*readers.values()}) == RUNNING)


async def test_without_the_flag_and_within_entities_nothing_is_shared(box):
    room = box.entity(Room, "a")
    async with aclosing(room.relay()) as first, aclosing(room.relay()) as second:
        assert await anext(first) == await anext(second) == []
        assert RUNNING.total() == 2


@pytest.mark.slow
async def test_a_slow_reader_holds_one_chunk_and_skips_to_the_latest(box, reader):
    def chunks_in_memory():
        gc.collect()
        return sum(type(x) is Received for x in gc.get_objects())

    slow, quick = reader(), reader()
    assert await anext(slow) == await anext(quick) == []
    before = chunks_in_memory()
    for count in range(1, 31):
        await box.entity(Room, "a").say("x" * 1_000)
        assert len(await anext(quick)) == count
    assert chunks_in_memory() <= before + 1
    assert len(await anext(slow)) == 30


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("word", "kind"),
    [("refuse", parti.EntityError), ("fail", parti.HandlerFailed), ("end", StopAsyncIteration)],
)
async def test_each_reader_gets_the_last_chunk_and_its_own_error(box, reader, word, kind):
    async def ending(chunks):
        assert await anext(chunks) == [word]
        with pytest.raises(kind) as raised:
            await anext(chunks)
        return raised.value

    quick, slow, later = reader(), reader(), reader()
    assert await anext(quick) == await anext(slow) == []
    await box.entity(Room, "a").say(word)
    first = await ending(quick)
    await box.entity(Room, "a").say()
    assert await anext(later) == [word, "hi"]
    second = await ending(slow)
    assert first is not second
    assert first.args == second.args
    assert word != "refuse" or first.args[0] is not second.args[0]
    assert await anext(reader()) == [word, "hi"]
    assert RUNNING.total() == 1


@pytest.mark.parametrize("order", [1, -1])
async def test_each_reader_has_its_own_timeout_and_cancellation(box, reader, order):
    await box.sidecar.revoke(0)
    started = [asyncio.ensure_future(anext(reader(timeout=x))) for x in (0.01, 60, 60)[::order]]
    hasty, patient, cancelled = started[::order]
    with pytest.raises(parti.UnknownOutcome, match="limit of 128 subscriptions"):
        await hasty
    assert cancelled.cancel()
    await box.sidecar.assign(0)
    assert await patient == []


async def test_a_timeout_applies_only_while_the_subscription_is_interrupted(box, reader):
    patient, hasty = reader(), reader(timeout=0.001)
    assert await anext(patient) == await anext(hasty) == []
    waiting = asyncio.ensure_future(anext(hasty))
    done, _ = await asyncio.wait([waiting], timeout=0.02)
    assert not done
    await box.sidecar.revoke(0)
    with pytest.raises(parti.UnknownOutcome, match="not confirmed"):
        await waiting
    await box.sidecar.assign(0)
    await box.entity(Room, "a").say()
    assert await anext(patient) == ["hi"]


async def test_a_new_reader_gets_no_state_from_before_an_interruption(box, reader):
    staying, hasty = reader(), reader(timeout=0.001)
    assert await anext(staying) == await anext(hasty) == []
    await box.sidecar.revoke(0)
    with pytest.raises(parti.UnknownOutcome, match="not confirmed"):
        await anext(hasty)  # the client now knows of the interruption
    patient = asyncio.ensure_future(anext(reader()))
    with pytest.raises(parti.UnknownOutcome, match="not confirmed"):
        await anext(reader(timeout=0.01))
    assert not patient.done()
    await box.sidecar.assign(0)
    assert await patient == []  # although the owner has only repeated the last chunk
    await box.entity(Room, "a").say()
    assert await anext(staying) == await anext(reader()) == ["hi"]


async def test_a_refusal_names_the_limit_and_spares_further_readers(box, reader, monkeypatch):
    monkeypatch.setattr(limits, "SUBSCRIPTIONS_PER_PARTITION_MAX", 1)
    first = reader()
    assert await anext(first) == await anext(reader()) == []
    waiting = asyncio.ensure_future(anext(reader(headers={"user": "bob"})))
    await until(lambda: box.worker.entity_counts.busy > 1)
    with pytest.raises(parti.UnknownOutcome, match=r"1 subscriptions.*limit.*headers") as raised:
        await anext(reader(headers={"user": "bob"}, timeout=0.001))
    assert "fan_out=True" not in str(raised.value)
    assert waiting.cancel()
    await asyncio.wait([waiting])


async def test_a_returning_reader_skips_the_event_that_it_has_seen(box, reader):
    async with aclosing(parti.events(reader())) as first:
        seen = await anext(first)
        async with aclosing(parti.events(reader(), after=seen.id)) as second:
            waiting = asyncio.ensure_future(anext(second))
            await box.entity(Room, "a").say()
            assert await waiting == await anext(first)


async def test_a_dropped_reader_leaves(box):
    async for _ in box.entity(Room, "a").follow():
        assert RUNNING.total() == 1
        break
    await until(lambda: not RUNNING.total())


async def test_closing_the_client_ends_its_subscriptions(box):
    async with parti.Client(box.sidecar.address) as client:
        await anext(chunks := client.entity(Room, "a").follow())
        with pytest.raises(RuntimeError, match="loop"):
            await asyncio.to_thread(asyncio.run, first_of(client))
    assert "parti-fan-out" not in {task.get_name() for task in asyncio.all_tasks()}
    async with client:
        assert await first_of(client) == []
    with pytest.raises(RuntimeError, match="closed"):
        await anext(chunks)


async def first_of(client):
    async with aclosing(client.entity(Room, "a").follow()) as chunks:
        return await anext(chunks)


async def test_the_threads_of_a_blocking_client_share_a_subscription(box):
    with parti.SyncClient(box.sidecar.address) as client:
        readers = [client.entity(Room, "a").follow() for _ in range(3)]
        for posts in ([], ["hi"]):
            if posts:
                await box.entity(Room, "a").say()
            assert (
                await asyncio.gather(*(asyncio.to_thread(next, x) for x in readers)) == [posts] * 3
            )
        assert RUNNING.total() == 1
        for chunks in readers:
            chunks.close()
        await until(lambda: not RUNNING.total())


def test_the_flag_needs_a_generator_and_is_no_part_of_a_shape(tmp_path):
    for fan_out in (False, True):

        class Score(parti.Entity):
            @parti.shared(fan_out=fan_out)
            async def follow(self) -> AsyncIterator[int]:
                yield 0

        check_shapes(tmp_path / "shapes.json", Score, record=not fan_out)
    with pytest.raises(TypeError, match="first_of does not"):
        parti.shared(fan_out=True)(first_of)
