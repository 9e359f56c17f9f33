"""The runtime withstands the steps that break `turn.pml` when one of its guards is removed."""

from asyncio import ensure_future, gather

import pytest

import parti
from parti.entities.stores import StoreRefusedError
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti.entities.tapped import Gate, Real, Tapped
from tests.support.waiting import until


async def test_a_saved_turn_does_not_fail_when_the_repeat_of_its_commit_is_refused():
    store = Tapped(MemoryStore())

    async def refused(_: Real) -> None:
        raise StoreRefusedError("picky")

    async def unanswered(real: Real) -> None:
        await real()
        store.once["commit"] = refused
        raise TimeoutError

    async with Sandbox(Log, store=store) as box:
        log = box.entity(Log, "a")
        store.once["commit"] = unanswered
        assert await gather(log.add(), return_exceptions=True) == [1]
        assert not store.once
        assert await log.read() == ["x"]


@pytest.mark.slow
async def test_a_repeat_does_not_get_the_answer_of_a_turn_that_was_not_saved():
    store, gate = Tapped(MemoryStore()), Gate()

    async def refused(_: Real) -> None:
        await gate.pass_through()
        raise StoreRefusedError("picky")

    async with Sandbox(Log, store=store) as box:
        named = box.entity(Log, "a", call_id="1")
        store.once["commit"] = refused
        first = ensure_future(named.add())
        await gate.reached.wait()
        repeat = ensure_future(named.add())
        await until(lambda: box.worker.entity_counts.repeats)
        gate.open.set()
        failure, answer = await gather(first, repeat, return_exceptions=True)
        assert isinstance(failure, parti.HandlerFailed)
        assert answer == 1
        assert await box.entity(Log, "a").read() == ["x"]


@pytest.mark.slow
async def test_a_take_that_arrives_late_loses_and_repeats_no_turn():
    store, late = Tapped(MemoryStore()), list[Real]()

    async def delayed_in_transit(real: Real) -> None:
        late.append(real)
        raise TimeoutError

    async with Sandbox(Log, store=store) as box:
        log = box.entity(Log, "a")
        store.once["take"] = delayed_in_transit
        await box.move("a")
        assert await log.add("1") == 1
        assert (await late[0]()).tokens
        assert await log.add("2") == 2
        await box.restart()
        assert await log.read() == ["1", "2"]
