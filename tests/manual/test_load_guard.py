"""The manual's guard for loads ends a hung load, so that its worker loads other partitions."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import parti
from tests.manual.pages import ROOT, blocks


class Store(dict):
    async def get(self, key):
        return SimpleNamespace(value=self[key]) if key in self else None

    async def put(self, key, value):
        self[key] = value

    async def delete(self, key):
        del self[key]


async def test_a_hung_load_fails_alone_and_counts_as_no_crash(monkeypatch):
    store, guard = Store(), {}
    monkeypatch.setattr(parti, "Client", lambda: nullcontext(SimpleNamespace(kv=store)))
    _, source, _ = blocks(ROOT / "docs/run/unhealthy-pods.md", "python")
    exec(source, guard)
    guard["LOAD_TIMEOUT_S"] = 0  # ends the first load that waits

    async def load(partition):
        async with guard["guarded_load"](partition):
            if partition == 5:
                await asyncio.Event().wait()
        return partition

    async with asyncio.timeout(30):
        hung, *others = await asyncio.gather(*map(load, (5, 7, 9)), return_exceptions=True)
    assert isinstance(hung, TimeoutError)
    assert (others, store) == ([7, 9], {})
