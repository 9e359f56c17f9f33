"""Calls that wait behind a slow turn of their entity."""

from __future__ import annotations

from asyncio import ensure_future, gather
from unittest.mock import Mock

import pytest

import parti
from parti._values import boottime_ms
from parti.entities import _limits as limits
from parti.entities._runtime import turn_lock
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until


async def test_a_queued_turn_does_not_begin_without_the_lease(box: Sandbox) -> None:
    log, attachment = box.entity(Log, "a"), box.worker._attachment
    assert attachment is not None
    first = ensure_future(log.add_slowly("1"))
    await GATES["1"].reached.wait()
    GATES["2"].open.set()
    rest = gather(log.add_slowly("2"), log.add("3"))
    entities = box.worker._calls.partitions.of(box.sidecar.partition_of("a")).entities
    await until(lambda: entities["Log", "a"].users == 3)
    box.sidecar.set_lease(-1_000)
    await until(lambda: attachment.runners.lease_until_ms < boottime_ms())
    GATES["1"].open.set()
    await first
    assert not GATES["2"].reached.is_set()
    box.sidecar.set_lease(600_000)
    assert list(await rest) == [2, 3]


@pytest.mark.parametrize("wait", ["load", "commit"])
async def test_a_shared_call_that_waited_does_not_begin_without_the_lease(
    box: Sandbox, store: Tapped, wait: str
) -> None:
    log, admission, gate = box.entity(Log, "a"), box.worker._admission, store.hold_answer(wait)
    first = ensure_future(log.add() if wait == "commit" else gate.reached.wait())
    if wait == "commit":
        await gate.reached.wait()
    read = ensure_future(log.read())
    await until(lambda: box.worker._calls.shared._count)
    box.sidecar.set_lease(-1_000)
    await until(lambda: not box.worker._has_lease())
    asked = admission.leased_until_ms = Mock(wraps=admission.leased_until_ms)
    gate.open.set()
    await first
    await until(lambda: read.done() or asked.call_count > 1)
    assert not read.done()
    box.sidecar.set_lease(600_000)
    assert await read == (["x"] if wait == "commit" else [])


async def test_a_call_that_has_run_is_not_rejected_as_busy(
    box: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a retry after a lost reply would report `NotExecuted` for a call that ran."""
    call = '{"call": "Log.add", "id": 7}'
    await box.client.send(key="a", payload=call)
    monkeypatch.setattr(limits, "CALLS_PER_ENTITY_MAX", 1)
    slow = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    repeat = await box.client.send(key="a", payload=call)
    GATES["g"].open.set()
    await slow
    assert repeat.payload == b'{"ok":1}'


async def test_a_call_that_has_run_is_not_shed(
    box: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = '{"call": "Log.add", "id": 7}'
    await box.client.send(key="a", payload=call)
    monkeypatch.setattr(turn_lock, "give_up_ms", lambda _: 0)
    slow = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    with pytest.raises(parti.NotExecuted, match="overloaded"):
        await box.entity(Log, "a").add()
    assert (await box.client.send(key="a", payload=call)).payload == b'{"ok":1}'
    GATES["g"].open.set()
    await slow


async def test_a_call_that_expires_behind_a_stuck_turn_frees_its_place(box: Sandbox) -> None:
    stuck = ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    with pytest.raises(parti.PartiError):
        await box.entity(Log, "a", timeout=0.2).add()
    await until(lambda: box.sidecar.running_count == 1)
    GATES["g"].open.set()
    assert (await stuck, await box.entity(Log, "a").add()) == (1, 2)


async def test_slow_shared_calls_leave_places_to_other_entities(
    box: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PLACES", 8)
    slow = gather(*(box.entity(Log, "a").chain(["b"], "g") for _ in range(8)))
    await GATES["g"].reached.wait()
    assert await box.entity(Log, "other", timeout=10).read() == []
    GATES["g"].open.set()
    await slow


async def test_a_call_is_not_sent_again_after_two_workers_died_with_it(box: Sandbox) -> None:
    call = ensure_future(box.entity(Log, "a").add_slowly("g"))
    for _ in range(2):
        await GATES["g"].reached.wait()
        GATES["g"].reached.clear()
        box.sidecar.drop_worker()
    with pytest.raises(parti.UnknownOutcome, match="two workers died") as caught:
        await call
    assert "no time" not in str(caught.value)
