"""The number of items in each set."""

import pytest

import parti
from parti.testing import FakeSidecar
from parti_sidecar.metrics import items


async def test_sets_are_counted_up_to_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = {"a-b": 2, "a": 2_500, "a0": 3}
    async with FakeSidecar() as sidecar, parti.Client(sidecar.address) as client:
        store = sidecar.store.store
        assert items.items_by_set(store) == {}
        for name, size in sizes.items():
            await client.items(name).add_many(f"東/{number}" for number in range(size))
        for key in ("parti/feeds/a", "parti/items0", "parti/items/no-set"):
            await client.kv.put(key, "")
        assert items.items_by_set(store) == sizes | {"(other)": 1}
        monkeypatch.setattr(items, "SETS_MAX", 1)
        assert items.items_by_set(store) == {"a-b": 2, "(other)": 2_504}


async def test_the_scan_for_unserved_items_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    async with FakeSidecar() as sidecar, parti.Client(sidecar.address) as client:
        store = sidecar.store.store
        await client.items("a").add_many(map(str, range(2_500)))
        assert items.unserved_items(store, ["a"], lambda name: int(name) % 2 == 0) == {"a": 1_250}
        assert items.unserved_items(store, ["a"], lambda _: False) == {}
        monkeypatch.setattr(items, "UNSERVED_SCAN_MAX", 1_500)
        assert items.unserved_items(store, ["a"], lambda _: True) == {"a": 1_500}
