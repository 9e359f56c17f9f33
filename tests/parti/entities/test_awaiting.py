"""A worker reports the entities whose calls wait behind a turn that awaits, and no others."""

from __future__ import annotations

import asyncio

import pytest

import parti
from parti._serving.outbox import Outbox
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.support.waiting import until

STATE = {}


class Unread(parti.Entity):
    count: int = 0

    async def wait(self) -> None:
        STATE["waiting"] += 1
        await STATE["end"].wait()

    async def add(self) -> None:
        self.count += 1


class Tenant(Unread):
    @parti.shared
    async def read(self) -> int:
        return self.count


@pytest.fixture
async def box(store):
    STATE.update(waiting=0, end=asyncio.Event())
    async with Sandbox(Unread, Tenant, store=store) as sandbox:
        yield sandbox
        STATE["end"].set()


@pytest.fixture
def reports(monkeypatch):
    made = []
    monkeypatch.setattr(limits, "AWAITING_EVERY_S", 0.001)
    monkeypatch.setattr(Outbox, "report_awaiting", lambda _, keys: made.append(keys))
    return made


async def waiting_calls(box, reports, *queues):
    """Begin so many calls for each entity, and return them with a report that has seen them all."""
    calls = [box.entity(kind, key).wait() for kind, key, count in queues for _ in range(count)]
    running = asyncio.gather(*calls)
    await until(lambda: STATE["waiting"] == len(queues) and box.sidecar.running_count == len(calls))
    reports.clear()
    await until(lambda: len(reports) > 1)
    return running, reports[-1]


async def test_only_a_queue_at_an_entity_with_shared_methods_is_reported(box, reports):
    queues = (Tenant, "büsy", 2), (Tenant, "alone", 1), (Unread, "unread", 2)
    running, keys = await waiting_calls(box, reports, *queues)
    assert keys == ["büsy".encode()]
    STATE["end"].set()
    await running
    awaiting = box.worker._calls.awaiting
    await until(lambda: not (awaiting._keys or awaiting._has_keys.is_set()))


async def test_a_report_has_the_longest_queues(box, reports, monkeypatch):
    monkeypatch.setattr(limits, "AWAITING_KEYS_MAX", 2)
    queues = (Tenant, "a", 2), (Tenant, "b", 4), (Tenant, "c", 3)
    running, keys = await waiting_calls(box, reports, *queues)
    assert keys == [b"b", b"c"]
    STATE["end"].set()
    await running


async def test_turns_that_never_await_are_not_reported(box, reports, monkeypatch):
    monkeypatch.setattr(limits, "AWAITING_EVERY_S", 0)
    await asyncio.gather(*(box.entity(Tenant, "a").add() for _ in range(100)))
    assert await box.entity(Tenant, "a").read() == 100
    assert not reports
