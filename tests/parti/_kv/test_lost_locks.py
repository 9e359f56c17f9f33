"""A lock that is lost while held is logged, and cancels its block."""

import asyncio

import pytest

import parti
from parti._kv import sessions
from tests.parti import real_sidecar


@pytest.fixture
async def client(sidecar):
    async with parti.Client(sidecar.address) as opened:
        yield opened


def losses(caplog) -> int:
    return sum("'report'" in text and "lost" in text for text in caplog.messages)


def pass_the_ttl_unnoticed(monkeypatch) -> None:
    """Advance the sessions' clock without running the loop, as a blocking call does."""
    now_ms = sessions.boottime_ms
    monkeypatch.setattr(sessions, "boottime_ms", lambda: now_ms() + 3_600_000)


async def test_a_loss_is_logged_once_and_a_block_may_choose_to_run_on(sidecar, client, caplog):
    async with client.lock("report", ttl=2, cancel_on_loss=False) as lock:
        sidecar.store.expire_sessions()
        await asyncio.wait_for(lock.lost.wait(), 10)
        assert losses(caplog) == 1
        await asyncio.sleep(0)
    assert losses(caplog) == 1


async def test_a_loss_during_a_blocking_call_is_logged_at_release(
    client, caplog, monkeypatch
) -> None:
    lock = client.lock("report", ttl=60)
    await lock.acquire()
    pass_the_ttl_unnoticed(monkeypatch)
    await lock.release()
    assert losses(caplog) == 1
    assert lock.lost.is_set()


async def test_a_lock_that_was_held_throughout_is_not_logged(client, caplog) -> None:
    async with client.lock("report", ttl=60):
        assert not await client.lock("report").acquire(wait=False)
    assert not losses(caplog)


@pytest.mark.parametrize("kind", ["lock", "elect"])
async def test_a_loss_interrupts_the_block_with_lock_lost(sidecar, client, kind) -> None:
    with pytest.raises(parti.LockLost, match=r"report.*acquire"):  # noqa: PT012
        async with getattr(client, kind)("report", ttl=2):
            sidecar.store.expire_sessions()
            await asyncio.sleep(20)
            pytest.fail("the block was not cancelled")
    assert not asyncio.current_task().cancelling()


async def test_a_loss_raises_after_a_block_that_never_awaited(client, monkeypatch) -> None:
    with pytest.raises(parti.LockLost):
        async with client.lock("report", ttl=60):
            pass_the_ttl_unnoticed(monkeypatch)


async def test_a_block_leaves_other_cancellations_alone(client) -> None:
    with pytest.raises(TimeoutError):  # noqa: PT012
        async with asyncio.timeout(None) as outer, client.lock("report"):
            outer.reschedule(0)
            await asyncio.sleep(20)
    assert await client.lock("report").acquire(wait=False)


@pytest.mark.parametrize("kind", ["lock", "elect"])
@pytest.mark.parametrize(
    ("is_lost", "own_error", "raised"),
    [(False, None, type(None)), (True, None, parti.LockLost), (True, KeyError, KeyError)],
)
async def test_a_blocking_block_raises_at_its_end_if_its_lock_was_lost(
    sidecar, monkeypatch, kind, is_lost, own_error, raised
) -> None:
    def run() -> None:
        with parti.SyncClient(sidecar.address) as client, getattr(client, kind)("report", ttl=60):
            if is_lost:
                pass_the_ttl_unnoticed(monkeypatch)
            if own_error:
                raise own_error

    (ended,) = await asyncio.gather(asyncio.to_thread(run), return_exceptions=True)
    assert type(ended) is raised


async def test_a_lock_of_a_replaced_cluster_does_not_renew_a_session_of_the_new_one(monkeypatch):
    async with (
        real_sidecar.sidecar(monkeypatch) as old,
        real_sidecar.sidecar(monkeypatch) as new,
        parti.Client(old.address) as old_client,
        parti.Client(new.address) as new_client,
        old_client.lock("a", ttl=3_600, cancel_on_loss=False) as stale,
        new_client.lock("a", ttl=3_600),
    ):
        await old.close()
        old.driver = new.driver
        await old.open()
        await old_client.kv.page()  # waits until the channel has reconnected
        assert await stale._session._renew(30) is False
