"""A watch misses no change, or raises."""

import asyncio
from unittest.mock import PropertyMock

import pytest

import parti
from parti.testing import FakeSidecar
from parti_sidecar.kv_api import service
from tests.parti import real_sidecar
from tests.support.waiting import until

WAIT_S = 10.0


def slow_gets(monkeypatch) -> asyncio.Event:
    """Make the unary `Get`, which reads a watch's start revision, wait for the returned event."""
    allowed, get = asyncio.Event(), service.KvService.get

    async def delayed(self, request, context):
        await allowed.wait()
        return await get(self, request, context)

    monkeypatch.setattr(service.KvService, "get", delayed)
    return allowed


async def test_a_watch_has_the_changes_made_before_its_first_iteration(sidecar) -> None:
    async with parti.Client(sidecar.address) as client:
        await client.kv.put("a/before", "0")
        changes = client.kv.watch("a/")
        await client.kv.put("a/first", "1")
        assert (await asyncio.wait_for(anext(changes), WAIT_S)).key == b"a/first"
        await changes.aclose()


async def test_a_blocking_watch_has_started_when_the_call_returns(sidecar) -> None:
    def script() -> bytes:
        with parti.SyncClient(sidecar.address) as one, parti.SyncClient(sidecar.address) as other:
            changes = one.kv.watch("a/")
            assert not one._client.kv.watch_starts.pending
            other.kv.put("a/first", "1")
            return next(changes).key

    assert await asyncio.to_thread(script) == b"a/first"


async def test_reads_and_writes_wait_until_an_earlier_watch_has_started(monkeypatch) -> None:
    allowed = slow_gets(monkeypatch)
    async with FakeSidecar() as sidecar, parti.Client(sidecar.address) as client:
        store = client.kv
        await store.put("a", "0")
        changes = store.watch()
        for call in (
            store.get("a", timeout=0.1),
            store.page(timeout=0.1),
            store.put("a", "1", timeout=0.1),
        ):
            with pytest.raises(parti.NotExecuted, match="earlier watch"):
                await call
        assert (await store.get("a", stale=True)).value == b"0"
        allowed.set()
        await store.put("a", "2")
        assert (await anext(changes)).value == b"2"
        await changes.aclose()


async def test_closing_the_client_ends_a_watch_that_has_not_started(monkeypatch) -> None:
    slow_gets(monkeypatch)
    async with FakeSidecar() as sidecar:
        async with parti.Client(sidecar.address) as client:
            changes = client.kv.watch()
        with pytest.raises(parti.NotExecuted, match="closed"):
            await anext(changes)


async def test_a_watch_from_a_revision_ahead_of_the_store_raises(sidecar) -> None:
    async with parti.Client(sidecar.address) as client:
        with pytest.raises(parti.NotExecuted, match="revision 7") as raised:
            await asyncio.wait_for(anext(client.kv.watch(after=7)), WAIT_S)
    assert raised.value.reason is parti.Reason.COMPACTED


async def test_a_watch_raises_after_a_forced_quorum_whatever_the_revision(monkeypatch) -> None:
    async with real_sidecar.sidecar(monkeypatch) as real, parti.Client(real.address) as client:
        changes = client.kv.watch(after=0)
        await client.kv.put("a", "1")
        await anext(changes)
        await real.close()
        forced = PropertyMock(return_value=real.driver.membership.incarnation + 1)
        monkeypatch.setattr(type(real.driver.membership), "incarnation", forced)
        await real.open()
        with pytest.raises(parti.NotExecuted, match="forced quorum") as raised:
            await asyncio.wait_for(anext(changes), WAIT_S)
    assert raised.value.reason is parti.Reason.COMPACTED


async def test_a_watch_raises_if_the_store_is_replaced_before_its_first_reply(monkeypatch) -> None:
    async with real_sidecar.sidecar(monkeypatch) as real, parti.Client(real.address) as client:
        changes = client.kv.watch()
        await client.kv.put("a", "1")
        replaced = PropertyMock(return_value=real.driver.membership.incarnation + 1)
        monkeypatch.setattr(type(real.driver.membership), "incarnation", replaced)
        with pytest.raises(parti.NotExecuted, match="was replaced") as raised:
            await asyncio.wait_for(anext(changes), WAIT_S)
    assert raised.value.reason is parti.Reason.COMPACTED


async def test_a_quiet_watch_survives_a_graceful_restart_with_a_snapshot(monkeypatch) -> None:
    monkeypatch.setattr("parti_sidecar.kv_api.watches.WATCH_PROGRESS_S", 3600)
    async with real_sidecar.sidecar(monkeypatch) as real, parti.Client(real.address) as client:
        change = asyncio.ensure_future(anext(client.kv.watch("quiet", after=0)))
        await until(lambda: real.driver.store_watchers.watchers)
        await client.kv.put("busy", "1")
        await real.close(grace_ms=500)
        real.store.history.begin_after(real.store.revision)
        await real.open()
        await client.kv.put("quiet", "2")
        assert (await asyncio.wait_for(change, WAIT_S)).value == b"2"
