"""Entities take turns when more of them have reminders and tells than may run at once."""

from __future__ import annotations

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.due.agenda import Agenda, Queue
from parti.entities._runtime.records import due_row
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.support.waiting import until

NOW = [0.0]
RAN: list[str] = []
AGENDA: list[Agenda] = []


class Slow(parti.Entity):
    async def fill(self, keys: list[str], count: int) -> None:
        for key in keys:
            for _ in range(count):
                self.tell(Slow.work, key)

    async def work(self) -> None:
        RAN.append(self.key)
        await until(lambda: AGENDA[0].crowded or "new" in RAN)  # it is slower than the polls
        NOW[0] += 0.3


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("limit", ["DUE_ENTITIES_PER_PARTITION_MAX", "DUE_ENTITIES_MAX"])
async def test_a_new_tell_waits_for_a_round_and_not_for_the_backlogs(store, monkeypatch, limit):
    monkeypatch.setattr(limits, limit, 4)
    NOW[0], RAN[:], keys = 1_000.0, [], [*"abcdefghijkl"]
    async with Sandbox(Slow, store=store, partitions=1, clock=lambda: NOW[0]) as box:
        AGENDA[:] = [box.worker._calls.partitions.of(0).agenda]
        await box.entity(Slow, "sender").fill(keys, 30)
        NOW[0] += 0.1
        await box.entity(Slow, "sender").fill(["new"], 1)
        await box.worker.settle()
    assert len(RAN) == 30 * len(keys) + 1
    assert max(map(RAN.index, [*keys, "new"])) < 8 * len(keys)


def test_above_the_limit_an_entity_keeps_its_place(monkeypatch):
    monkeypatch.setattr(limits, "DUE_RESTING_PER_PARTITION_MAX", 1)
    agenda, queues = Agenda(), [Queue(("K", key)) for key in "ab"]
    for queue in queues:
        queue.add(due_row((*queue.entity, "n"), 5, b"", 1), None)
        agenda.make_room(queue, 5, limits.DUE_PLACE_MS - 1)
        assert queue.rows
        agenda.make_room(queue, 5, limits.DUE_PLACE_MS)
    assert [len(queue.rows) for queue in queues] == [0, 1]
    assert agenda.waiting_since_ms() == 5, "the metric of lateness shows an entity that rests"
