"""A worker reports the entities whose calls wait behind turns that keep awaiting, and no others."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock, patch

import pytest

import parti
from parti._serving.outbox import Outbox
from parti.entities import _limits as limits
from parti.entities._runtime.awaiting import AwaitingTurns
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
    with patch.object(Outbox, "report_awaiting", made.append):  # its caller is never compiled
        yield made


async def waiting_calls(box, reports, *queues):
    """Begin so many calls for each entity, and return them with a report that has seen them all."""
    calls = [box.entity(kind, key).wait() for kind, key, count in queues for _ in range(count)]
    running = asyncio.gather(*calls)
    await until(lambda: STATE["waiting"] == len(queues) and box.sidecar.running_count == len(calls))
    reports.clear()
    await until(lambda: len(reports) > limits.AWAITING_SAMPLES)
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
    monkeypatch.setattr(limits, "AWAITING_SAMPLES", 1)
    await asyncio.gather(*(box.entity(Tenant, "a").add() for _ in range(100)))
    assert await box.entity(Tenant, "a").read() == 100
    assert not reports


@pytest.mark.parametrize(
    ("samples", "reported"),
    [
        ("aaaaaaaaaaa", [8, 9, 10]),
        ("aaaaaaaa....", []),  # one turn of 0.8 s in a burst
        ("a.a..aa..a.a" * 10, []),  # frequent reminders in a burst
        ("....aaaaaaaaa", [12]),
        ("aaaaaaaaaa.a..a", [8, 9, 11]),  # an import with some quick turns
    ],
)
def test_an_entity_is_reported_once_it_has_mostly_awaited_for_a_second(samples, reported):
    """Each letter is a sample that finds the entity's turn awaiting."""
    loaded, kinds = Mock(id=("A", "a"), turns=2), {"A": Mock(methods={"read": Mock(shared=True)})}
    seen = []
    turns = AwaitingTurns(kinds, lambda _keys: seen.append(position))
    turns.watch(loaded, b"a")
    for position, sample in enumerate(samples):  # noqa: B007 - the report reads it
        turns.record({loaded} if sample == "a" else set())
    assert seen == reported
