"""Watches and waits for locks work up to their limits, and fail with a clear error beyond them."""

import asyncio
import itertools

import pytest

import parti
from parti import _limits as limits
from parti_kv.limits import LOCK_TICKETS_MAX
from parti_shard.errors import Reason, refuse
from parti_sidecar.app_api import router_service
from parti_sidecar.kv_api import service, watches
from tests.parti import real_sidecar
from tests.support.waiting import until

WAIT_S = 50.0


@pytest.fixture
async def real(monkeypatch):
    async with real_sidecar.sidecar(monkeypatch) as made:
        yield made


@pytest.mark.slow
async def test_all_permitted_watches_yield_and_leave_room_for_calls_and_locks(real) -> None:
    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        all_changes = [client.kv.watch("a", after=0) for _ in range(watches.WATCHERS_MAX)]
        firsts = asyncio.gather(*map(anext, all_changes))
        await client.kv.put("a", "1")
        assert {change.value for change in await firsts} == {b"1"}
        with pytest.raises(parti.NotExecuted, match=f"{watches.WATCHERS_MAX} watches") as raised:
            await anext(client.kv.watch("a", after=0))
        assert raised.value.reason is parti.Reason.OVERLOADED

        first, second = client.lock("report", ttl=60), client.lock("report", ttl=60)
        await first.acquire()
        waiting = asyncio.create_task(second.acquire())
        await until(lambda: real.store.lock(b"report").waiting)
        await first.release()
        assert await waiting
        await second.release()

        await all_changes.pop().aclose()
        all_changes.append(client.kv.watch("a", after=0))
        assert (await anext(all_changes[-1])).value == b"1"
        for changes in all_changes:
            await changes.aclose()


@pytest.mark.slow
async def test_a_full_queue_of_tasks_gets_the_lock_in_turn(real) -> None:
    tokens, holders, all_queued = [], [], asyncio.Event()

    async def work(client: parti.Client) -> None:
        async with client.lock("report", ttl=600) as lock:
            holders.append(lock)
            await all_queued.wait()
            assert holders == [lock]
            tokens.append(lock.token)
            holders.remove(lock)

    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        tasks = asyncio.gather(*(work(client) for _ in range(LOCK_TICKETS_MAX)))
        await until(lambda: real.store.lock(b"report").waiting == LOCK_TICKETS_MAX - 1)
        await until(lambda: real.driver.store_watchers.watchers == 1)
        with pytest.raises(parti.NotExecuted, match="locks full") as raised:
            await client.lock("report").acquire()
        assert raised.value.reason is parti.Reason.STORE_FULL
        all_queued.set()
        await tasks
        await until(lambda: not real.driver.store_watchers.watchers)
    assert len(tokens) == LOCK_TICKETS_MAX
    assert all(earlier < later for earlier, later in itertools.pairwise(tokens))


async def test_a_cancelled_waiter_leaves_the_shared_watch_to_the_others(real) -> None:
    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        holder, *others = (client.lock("report", ttl=60) for _ in range(3))
        await holder.acquire()
        waits = []
        for lock in others:
            waits.append(asyncio.create_task(lock.acquire()))
            await until(lambda: real.store.lock(b"report").waiting == len(waits))
        waits[0].cancel()
        await holder.release()
        assert await waits[1]
        await others[1].release()


async def test_a_waiter_beyond_the_limit_raises_and_leaves_the_queue(real, monkeypatch) -> None:
    monkeypatch.setattr(watches, "WATCHERS_MAX", 0)
    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        async with client.lock("report", ttl=60):
            with pytest.raises(parti.NotExecuted, match="0 watches and waits of locks"):
                await client.lock("report").acquire()
        assert not real.store.lock(b"report").session


async def test_a_watch_of_the_table_beyond_the_limit_raises(real, monkeypatch) -> None:
    monkeypatch.setattr(router_service, "WATCHERS_MAX", 0)
    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        with pytest.raises(parti.NotExecuted, match="0 table watchers"):
            await anext(client.watch_table())


@pytest.mark.slow
async def test_a_watch_that_has_had_a_reply_waits_longer_at_the_limit(
    real, monkeypatch, caplog
) -> None:
    monkeypatch.setattr(limits, "WATCH_LIMITED_MS", 0)
    async with parti.Client(real.address) as client, asyncio.timeout(WAIT_S):
        changes = client.kv.watch(after=0)
        await client.kv.put("a", "1")
        await anext(changes)
        monkeypatch.setattr(watches, "WATCHERS_MAX", 0)
        await real.close()
        await real.open()
        waiting = asyncio.ensure_future(anext(changes))
        await until(lambda: "already serves 0 watches" in caplog.text)
        monkeypatch.setattr(limits, "WATCH_RESUME_LIMITED_MS", 0)
        with pytest.raises(parti.NotExecuted, match="0 watches"):
            await waiting


@pytest.mark.slow
async def test_watches_that_fail_after_each_first_reply_back_off_and_share_a_warning(
    monkeypatch, caplog
) -> None:
    async def failing(_service, _request, context) -> None:
        await context.write(service.kv_pb2.KvWatchReply())
        refuse(Reason.NOT_READY, "still starting")

    monkeypatch.setattr(service.KvService, "watch", failing)
    async with real_sidecar.sidecar(monkeypatch) as real, parti.Client(real.address) as client:
        waits = [asyncio.ensure_future(anext(client.kv.watch(after=0))) for _ in range(20)]
        await until(lambda: "still starting" in caplog.text)
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)
    assert caplog.text.count("keeps retrying") == 1


@pytest.mark.parametrize("reason", [Reason.NO_LEADER, Reason.DEADLINE_EXCEEDED])
@pytest.mark.parametrize("method", ["open_session", "get"])
async def test_a_lock_or_a_watch_that_cannot_begin_is_logged(monkeypatch, caplog, method, reason):
    async def failing(_service, _request, _context) -> None:
        refuse(reason, "no quorum here")

    monkeypatch.setattr(limits, "QUIET_FAILURES_MAX", 1)
    monkeypatch.setattr(service.KvService, method, failing)
    async with real_sidecar.sidecar(monkeypatch) as real, parti.Client(real.address) as client:
        wait = anext(client.kv.watch()) if method == "get" else client.lock("a").acquire()
        waiting = asyncio.ensure_future(wait)
        await until(lambda: "no quorum here" in caplog.text)
        waiting.cancel()
        await asyncio.wait({waiting})
