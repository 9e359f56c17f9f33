"""The host's remembered calls and idle entities share one budget."""

import json

import pytest

from parti.entities import _limits as entity_limits
from parti_host import limits


@pytest.fixture(autouse=True)
def _small_budget(monkeypatch):
    monkeypatch.setattr(limits, "SHARED_BYTES_MAX", 390)
    monkeypatch.setattr(entity_limits, "RECEIPT_CACHE_BYTES_MAX", 0)


async def add(box, name):
    call = json.dumps({"call": "Log.add", "args": ["x"], "id": name})
    return json.loads((await box.client.send(key=name, payload=call)).payload)


async def test_idle_entities_leave_before_calls_are_refused(box):
    awake = []
    for name in "0123456789":
        assert await add(box, name) == {"ok": 1}
        awake.append(box.worker.entity_counts.awake)
    assert (awake[2], awake[-1]) == (3, 0)
    assert "remember_calls" in (await add(box, "new"))["busy"]
    assert await add(box, "0") == {"ok": 1}


async def test_idle_entities_leave_while_a_partition_is_taken(box):
    keys = [key for key in map(str, range(99)) if box.sidecar.partition_of(key) == 0]
    for key in keys[:9]:
        await add(box, key)
    await box.sidecar.revoke(0)
    await add(box, next(key for key in map(str, range(99)) if key not in keys))
    assert box.worker.entity_counts.awake == 1
    await box.sidecar.assign(0)
    assert box.worker.entity_counts.awake == 0
