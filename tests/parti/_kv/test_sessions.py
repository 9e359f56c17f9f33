"""Sessions of the store that expire or open while operations are in flight."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest

import parti
from parti._kv import locks as _locks
from parti._kv import sessions as _kv_sessions
from parti._values import boottime_ms
from parti.testing import FakeSidecar
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.running.outcomes import not_known
from tests.parti_operator import virtual_time

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]

WAIT_S = 10.0


class Held:
    """Intercepts calls of the fake store's methods and holds them until released."""

    def __init__(self, sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
        self._store = sidecar.store
        self._method: Callable[..., None] = getattr(sidecar.store, name)
        self._calls: asyncio.Queue[tuple[object, ...]] = asyncio.Queue()
        monkeypatch.setattr(sidecar.store, name, lambda *call: self._calls.put_nowait(call))

    async def next(self) -> Callable[[], None]:
        """Wait for a call and return the function that releases it."""
        async with asyncio.timeout(WAIT_S):
            call = await self._calls.get()

        def go() -> None:
            self._method(*call)
            self._store.touch()

        return go


async def test_a_write_refused_by_an_abandoned_session_moves_to_the_next(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        await client.kv.put("k", "1")
        with monkeypatch.context() as patches:
            writes = Held(sidecar, patches, "write")
            putting = asyncio.ensure_future(client.kv.put("k", "2"))
            go = await writes.next()
            sidecar.store.expire_sessions()
            session, before = client.kv._session, client.kv._writes
            assert session is not None
            session.lost.set()  # a keep-alive notices the expiry before the write is answered
            await eventually(lambda: client.kv._writes is not before)
        go()
        assert await putting == 2


async def test_a_lock_whose_session_expires_before_the_request_fails_at_once(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        writes = Held(sidecar, monkeypatch, "write")
        taking = asyncio.ensure_future(client.lock("l").acquire())
        go = await writes.next()
        sidecar.store.expire_sessions()
        go()
        with pytest.raises(parti.NotExecuted) as raised:
            await taking
        assert raised.value.reason is parti.Reason.SESSION_OVER


async def test_concurrent_acquires_of_one_lock_object_are_refused(sidecar: FakeSidecar) -> None:
    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        lock = client.lock("l")
        first = asyncio.ensure_future(lock.acquire())
        await asyncio.sleep(0)  # its session is not open yet
        with pytest.raises(RuntimeError, match="waited for"):
            await lock.acquire()
        assert await first
        await lock.release()
        assert await client.lock("l").acquire(wait=False)


@pytest.mark.parametrize("in_line", [False, True])
async def test_a_release_ends_the_waiting_for_a_lock(
    sidecar: FakeSidecar, eventually: Eventually, *, in_line: bool
) -> None:
    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        lock = client.lock("l")
        async with client.lock("l"):
            waiting = asyncio.ensure_future(lock.acquire())
            await asyncio.sleep(0)
            if in_line:
                await eventually(lambda: bool(sidecar.store.store.lock(b"l").waiting))
            await lock.release()
            assert not await waiting
        assert await lock.acquire(wait=False)


async def test_a_block_does_not_run_if_its_lock_was_lost_while_acquiring(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def enter(lock: parti.Lock) -> None:
        async with lock:
            pytest.fail("the block runs")

    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        writes = Held(sidecar, monkeypatch, "write")
        lock = client.lock("l")
        entering = asyncio.ensure_future(enter(lock))
        go = await writes.next()
        lock.lost.set()  # no keep-alive was answered meanwhile
        go()
        with pytest.raises(parti.LockLost):
            await entering


async def test_a_lock_is_not_held_past_its_ttl_even_if_the_loop_was_blocked(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with (
        parti.Client(sidecar.address) as client,
        client.lock("l", ttl=10, cancel_on_loss=False) as lock,
    ):
        now_ms = boottime_ms()
        monkeypatch.setattr(_kv_sessions, "boottime_ms", lambda: now_ms + 9_000)
        assert lock.held
        monkeypatch.setattr(_kv_sessions, "boottime_ms", lambda: now_ms + 9_800)
        assert not lock.lost.is_set(), "nothing else has run yet"
        assert not lock.held
        with pytest.raises(parti.LockLost):
            lock.check()


async def test_a_session_whose_opening_was_not_answered_is_not_reused(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = sidecar.store
    open_session = store.open_session

    def unanswered(tag: asyncio.Future[object], *call: int) -> None:
        monkeypatch.undo()
        open_session(object(), *call)
        tag.set_exception(not_known("the leader fell"))

    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        monkeypatch.setattr(store, "open_session", unanswered)
        async with client.lock("l"):
            _, newer = store.store.sessions.open
            assert store.store.locks.view(b"l").session == newer, "its time would be overrated"


async def test_opening_a_session_is_retried_while_the_cluster_has_no_quorum(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sidecar reports its own deadline; the next attempt may find a leader."""
    store = sidecar.store
    open_session = store.open_session
    refusals = iter(range(4))

    def refused(tag: asyncio.Future[object], *call: int) -> None:
        if next(refusals, None) is None:
            open_session(tag, *call)
        else:
            late = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, "no leader")
            tag.set_exception(PartiError(late))

    monkeypatch.setattr(store, "open_session", refused)
    monkeypatch.setattr(_locks, "TIMEOUT_S", 0.001)  # applies only to calls that do not wait
    async with parti.Client(sidecar.address) as client, asyncio.timeout(WAIT_S):
        putting = asyncio.ensure_future(client.kv.put("k", "v"))
        async with client.lock("l") as lock:
            assert lock.held
        assert await putting > 0


async def test_a_close_that_is_cancelled_leaves_nothing_running(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    before = asyncio.all_tasks()
    client = await parti.Client(sidecar.address).__aenter__()
    await client.kv.put("k", "v")
    closing_session = Held(sidecar, monkeypatch, "close_session")
    closing = asyncio.ensure_future(client.close())
    await closing_session.next()
    closing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await closing
    await eventually(
        lambda: (
            not any(task.get_name().startswith("parti-") for task in asyncio.all_tasks() - before)
        )
    )


def test_failing_renewals_back_off_and_are_frequent_again_before_the_expiry(monkeypatch) -> None:
    times_ms = []

    class Unanswered(_kv_sessions.Session):
        async def _renew(self, _rest_s: float) -> None:
            times_ms.append(virtual_time.now_ms())

    async def expire() -> None:
        await Unanswered(None, 1, 60_000, virtual_time.now_ms(), asyncio.Event()).lost.wait()

    monkeypatch.setattr(_kv_sessions, "boottime_ms", virtual_time.now_ms)
    virtual_time.run_virtual(expire())
    pauses_ms = [later - earlier for earlier, later in pairwise(times_ms)]
    assert pauses_ms[:6] == [200, 400, 800, 1_600, 2_000, 2_000]
    assert max(pauses_ms[-3:]) == 200
