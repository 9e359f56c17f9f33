"""Maps against the model of `generator.py`, in a sandbox."""

import logging

import pytest

from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from parti_common.net.backoff import Schedule
from tests.parti.entities.maps.disturbed import Delayed, run_disturbed
from tests.parti.entities.maps.generator import ENTITIES, KEYS, Traffic
from tests.parti.entities.maps.shelves import DictShelf, OffsetShelf, Shelf
from tests.support.seeds import chosen_seeds


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize(
    "url",
    [pytest.param("", id="memory"), pytest.param("postgres", marks=pytest.mark.process)],
    indirect=True,
)
@pytest.mark.parametrize("seed", chosen_seeds(10, new=100))
async def test_a_map_equals_a_dict(seed, store, monkeypatch, caplog):
    caplog.set_level(logging.CRITICAL, "parti.entities")
    monkeypatch.setattr(limits, "DATABASE_RETRIES", Schedule(1, 4))
    monkeypatch.setattr(limits, "GIVE_BACK_S", 0.005)
    monkeypatch.setattr(limits, "DELETED_ENTRIES_PER_COMMIT", 3)
    initial = {key: [-1] for key in KEYS[seed % 3 :: 2]} if seed % 5 < 2 else {}
    traffic = Traffic(seed, initial)
    first = DictShelf if initial else Shelf
    async with Sandbox(first, store=Delayed(store, seed), partitions=1) as box:
        if initial:
            for key in ENTITIES:
                await box.entity(DictShelf, key).fill(initial)
            await box.restart(Shelf)
        await run_disturbed(box, store, traffic, seed, lambda: box.restart(OffsetShelf))
        assert box.worker._common.map_changes.saved_bytes == 0
