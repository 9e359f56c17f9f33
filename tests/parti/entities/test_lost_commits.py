"""Workers notice when the database loses commits, and raise no false alarm."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import (
    on_both,
    with_servers,
)
from tests.parti.entities.tapped import execute
from tests.support.postgres import running_postgres, running_replicated, url_of
from tests.support.waiting import until

on_sqlite = pytest.mark.parametrize("url", ["sqlite"], indirect=True)


class Counter(parti.Entity):
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count

    @parti.shared
    async def read(self) -> int:
        return self.count


class Account(parti.Entity):
    cents: int = 0

    async def pay(self, receiver: str) -> None:
        self.cents -= 100
        self.tell(Account.credit, receiver)

    async def leave(self) -> None:
        self.erase_entity()

    async def credit(self) -> None:
        self.cents += await CREDITS.get()

    @parti.shared
    async def read(self) -> int:
        return self.cents


def copy(source, target):
    with closing(sqlite3.connect(source)) as one, closing(sqlite3.connect(target)) as other:
        one.backup(other)


@pytest.mark.slow_cases
@on_sqlite
@pytest.mark.parametrize("noticed_by", ["check", "commit"])
@pytest.mark.parametrize(("moved", "lost"), [(False, 3), (True, 1)])
async def test_a_restore_is_reported_and_undoes_states_and_answers(
    url, tmp_path, caplog, noticed_by, moved, lost
):
    async with Sandbox(Counter, store=url) as box:
        await box.entity(Counter, "a").add()
        copy(tmp_path / "entities.db", tmp_path / "backup.db")
        if moved:
            await box.move("a")
        assert [await box.entity(Counter, "a", call_id=x).add() for x in "xyz"] == [2, 3, 4]
        copy(tmp_path / "backup.db", tmp_path / "entities.db")
        if noticed_by == "check":
            await box.advance()
            assert await box.entity(Counter, "a").read() == 1
        assert await box.entity(Counter, "a").add() == 2
        assert await box.entity(Counter, "a", call_id="z").add() == 3
        assert box.worker.entity_counts.lost_commits == lost
    assert f"lost at least {lost} confirmed commits" in caplog.text
    assert "the database has lost commits" in caplog.text


@pytest.mark.slow
@on_sqlite
async def test_a_failover_just_after_a_take_gives_the_next_owner_a_higher_serial(store, tmp_path):
    primary, standby = tmp_path / "entities.db", tmp_path / "standby.db"

    async def last_to_be_replicated(real):
        taken = await real()
        copy(primary, standby)
        return taken

    async with Sandbox(Counter, store=store, partitions=1) as box:
        store.once["take"], serials = last_to_be_replicated, []
        for _ in range(2):
            await box.move("a")
            await box.entity(Counter, "a").read()
            serials.append(box.worker._calls.partitions.of(0).serial)
            copy(standby, primary)
        assert serials[0] < serials[1]


@pytest.mark.slow_cases
@pytest.mark.parametrize("event", ["commit during check", "adoption", "late take", "other cluster"])
async def test_other_changes_of_a_fence_are_no_loss(store, caplog, event):
    store.hold_answer("take", lose=True).open.set()
    async with Sandbox(Counter, store=store, partitions=1) as box:
        counter, (cluster_id, unanswered) = box.entity(Counter, "a"), store.calls["take"][0]
        gate = store.hold_answer("stored_fences")
        check = asyncio.ensure_future(box.advance())
        await gate.reached.wait()
        await counter.add()
        gate.open.set()
        await check
        assert "reloading" not in caplog.text
        if event == "late take":
            await store.take(cluster_id, unanswered)
        if event == "other cluster":
            await store.adopt("other")
            await store.take("other", [unanswered[0]._replace(epoch=0, token=1)])
            await box.advance()
            await until(lambda: "belongs to cluster other" in caplog.text)
        if event in ("adoption", "other cluster"):
            await store.adopt(cluster_id)
        await box.advance()
        assert await counter.add() == 2
        assert box.worker.entity_counts.lost_commits == 0


@with_servers
async def test_a_synchronous_standby_has_every_answered_turn_despite_a_cancelled_wait(caplog):
    waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    with running_replicated() as pair:
        async with Sandbox(Counter, store=pair.fresh_url()) as box:
            counter = box.entity(Counter, "a", timeout=90)
            assert await counter.add() == 1
            pair.standby.crash()
            turn = asyncio.ensure_future(counter.add())
            await until(lambda: pair.sql(f"SELECT pg_cancel_backend(pid) {waiting}"))
            await until(lambda: "standby was cancelled" in caplog.text)
            await until(lambda: pair.sql(f"SELECT 1 {waiting}"))
            assert not turn.done()
            await asyncio.to_thread(pair.standby.start)
            assert await turn == 2
            await asyncio.to_thread(pair.fail_over)
            assert await counter.add() == 3
            assert box.worker.entity_counts.lost_commits == 0


@with_servers
async def test_an_asynchronous_failover_is_reported_and_the_former_primary_refused(caplog):
    with running_postgres() as first, running_postgres(standby_of=first) as second:
        async with Sandbox(Counter, store=url_of(first.port, second.port)) as box:
            counter = box.entity(Counter, "a", timeout=90)
            assert await counter.add() == 1
            copied = "SELECT flush_lsn >= pg_current_wal_flush_lsn() FROM pg_stat_replication"
            await until(lambda: first.sql(copied) == "t")
            second.crash()
            assert [await counter.add(), await counter.add()] == [2, 3]
            first.crash()
            await asyncio.to_thread(second.start)
            await asyncio.to_thread(second.sql, "SELECT pg_promote()")
            async with asyncio.timeout(10):
                await until(lambda: box.worker.entity_counts.lost_commits == 2)
            assert await counter.read() == 1
            await asyncio.to_thread(first.start)
            await box.restart()
            assert await counter.add() == 2
    assert "host 1 of the database's URL is a former primary" in caplog.text


class Credits:
    """Holds each run of `Account.credit` until the test gives it an amount or an error."""

    def __init__(self):
        self.runs, self._outcomes = 0, asyncio.Queue()

    def end_with(self, outcome):
        self._outcomes.put_nowait(outcome)

    async def get(self):
        self.runs += 1
        if isinstance(outcome := await self._outcomes.get(), Exception):
            raise outcome
        return outcome


CREDITS = Credits()
PAYER, RECEIVER = ({parti.partition_of(x, 2): x for x in "abcdefgh"}[n] for n in (0, 1))


@pytest.fixture
async def bank(store):
    """Yield a sandbox in which the tell of a payment is running."""
    CREDITS.__init__()
    async with Sandbox(Account, store=store, partitions=2) as box:
        await box.entity(Account, PAYER).pay(RECEIVER)
        await until(lambda: CREDITS.runs)
        yield box


async def tells_in(store):
    return await store.pending("Account", after=("", ""), limit=9)


@on_both
@pytest.mark.parametrize("outcome", [100, KeyError("a bug, after which the tell is saved again")])
async def test_a_running_tell_that_the_database_has_lost_is_not_saved(bank, url, store, outcome):
    await execute(url, "DELETE FROM parti_due")
    commits = bank.worker.entity_counts.commits
    CREDITS.end_with(outcome)
    await until(lambda: bank.worker.entity_counts.commits > commits)
    assert bank.worker.entity_counts.fenced
    assert await bank.entity(Account, RECEIVER).read() == 0
    assert await tells_in(store) == []
    CREDITS.end_with(100)
    await bank.entity(Account, PAYER).pay(RECEIVER)
    await bank.advance()
    assert await bank.entity(Account, RECEIVER).read() == 100


@on_both
@pytest.mark.parametrize("event", ["erased sender", "lost answer"])
async def test_a_tell_that_the_database_has_kept_is_saved_once(bank, store, event):
    if event == "erased sender":
        await bank.entity(Account, PAYER).leave()
    else:
        store.hold_answer("commit", lose=True).open.set()
    CREDITS.end_with(100)
    await bank.advance()
    assert await bank.entity(Account, RECEIVER).read() == 100
    assert (CREDITS.runs, bank.worker.entity_counts.fenced) == (1, 0)


@on_both
async def test_counting_the_attempt_of_a_lost_tell_does_not_store_it_again(url, store):
    CREDITS.__init__()
    async with Sandbox(Account, store=store, partitions=1, drain_timeout=0) as box:
        await box.entity(Account, PAYER).pay(RECEIVER)
        await until(lambda: CREDITS.runs)
        await box.worker.stop()
        gate = store.hold_answer("due")
        await box.restart(after=1)
        await gate.reached.wait()
        await execute(url, "DELETE FROM parti_due")
        gate.open.set()
        await until(lambda: box.worker.entity_counts.fenced)
        assert (await tells_in(store), CREDITS.runs) == ([], 1)
