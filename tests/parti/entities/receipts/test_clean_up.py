"""Expired and erased answers are deleted by small statements, and none is left behind."""

import asyncpg
import pytest

from parti.entities.stores import Fence, Write, _kept_calls, postgres
from tests.parti.entities.databases import on_both, on_postgres
from tests.parti.entities.tapped import execute, select
from tests.released.programs import RELEASES, released_text

OWNER, OTHER = b"a" * 16, b"b" * 16
LATER_MS = 1 << 50
FIRST_OF_OWNER = "SELECT FROM parti_call WHERE length(id) = 32 ORDER BY id LIMIT 1 FOR UPDATE"


class Calls:
    """Saves and erases calls through a store."""

    def __init__(self, store, url):
        self.store, self._url, self._token = store, url, 0

    async def save(self, numbers, until_ms=LATER_MS, *, owner=OWNER, erased=(), answer=b"ok"):
        calls = {call_id(n, owner): (until_ms + n, b"", answer) for n in numbers}
        write = Write(Fence(1, 0, 1, self._token), calls=calls, erased=[*erased])
        write.receipts, write.receipts_until_ms = b"receipt", until_ms
        assert await self.store.commit([write]) == {self._token}
        self._token += 1

    async def held(self, numbers):
        found = await self.store.kept([*map(call_id, numbers)], 0)
        return sorted(int.from_bytes(name[16:]) for name in found)

    async def count(self, table="parti_call"):
        return (await select(self._url, f"SELECT count(*) FROM {table}"))[0][0]


def call_id(number, owner=OWNER):
    return owner + number.to_bytes(16)


@pytest.fixture
async def calls(store, url, monkeypatch):
    for module in (_kept_calls, postgres):
        monkeypatch.setattr(module, "ERASED_CALLS_MAX", 3)
        monkeypatch.setattr(module, "PRUNED_ROWS_MAX", 4)
    await store.take("c", [Fence(1, 0, 1, 0)])
    return Calls(store, url)


@pytest.fixture
async def admin(url, calls):
    connection = await asyncpg.connect(url)
    yield connection
    await connection.close()


@on_both
@pytest.mark.parametrize(
    ("answer", "deleted"), [(b"ok", 4), (bytes(range(256)) * 4_000, 1)], ids=["small", "large"]
)
async def test_one_transaction_deletes_a_batch(calls, monkeypatch, answer, deleted):
    await calls.save(range(10), 100, answer=answer)
    await calls.save([10], 300)
    with monkeypatch.context() as patched:
        patched.setattr(_kept_calls, "PRUNE_S_MAX", 0)
        await calls.store.prune(200)
    assert await calls.count() == 11 - deleted
    await calls.store.prune(200)
    assert (await calls.held(range(11)), await calls.count("parti_receipt")) == ([10], 1)


@on_both
async def test_the_erasures_of_one_commit_share_its_limit(calls):
    for owner in (OWNER, OTHER):
        await calls.save(range(3), owner=owner)
    await calls.save([], erased=[OTHER, OWNER])
    assert (await calls.count(), await calls.held(range(3))) == (3 + 1, [])
    await calls.store.prune(0)
    assert await calls.count() == 0


@on_both
async def test_each_erasure_hides_exactly_the_earlier_calls(calls, monkeypatch):
    monkeypatch.setattr(_kept_calls, "PRUNE_S_MAX", 0)
    for start in (0, 1, 2, 0):  # the later erasures meet a tombstone whose work has begun
        new = [*range(start, 60, 3)]
        await calls.save(new, erased=[OWNER])
        for _ in range(3):
            assert await calls.held(range(60)) == new
            await calls.store.prune(0)
    monkeypatch.setattr(_kept_calls, "PRUNE_S_MAX", 60)
    await calls.store.prune(0)
    assert (await calls.held(range(60)), await calls.count()) == (new, 20)


@on_postgres
async def test_tombstones_work_after_logical_replication_has_restarted_the_sequence(calls, url):
    restart = "ALTER TABLE parti_call ALTER number RESTART"
    await calls.save(range(20))
    await execute(url, restart)
    await calls.save([], erased=[OWNER])
    assert await calls.held(range(20)) == []
    await execute(url, restart)
    await calls.save([7])
    await calls.store.prune(0)
    assert (await calls.held(range(20)), await calls.count()) == ([7], 1)


@on_postgres
async def test_a_tombstone_of_the_last_release_hides_no_later_call(calls, url):
    routines = "sdk/python/parti/entities/stores/postgres_routines.sql"
    await execute(url, released_text(RELEASES["0.15.0"], routines))
    await calls.save(range(20))
    await calls.save([1], erased=[OWNER])
    await calls.store.close()  # the next connection replaces the routines
    await execute(url, "ALTER TABLE parti_call ALTER number RESTART")
    await calls.save([2])
    await calls.store.prune(0)
    assert (await calls.held(range(20)), await calls.count()) == ([1, 2], 2)


@on_postgres
async def test_a_worker_of_the_last_release_finishes_an_erasure(calls, url):
    await calls.save(range(20))
    await calls.save([1], erased=[OWNER])
    await execute(url, f"CALL parti_run_prune('{url.rpartition('=')[2]}', 0)")
    assert (await calls.held(range(20)), await calls.count()) == ([1], 1)


@on_postgres
@pytest.mark.parametrize("why", ["expired", "erased"])
async def test_a_row_that_was_locked_is_deleted_later(calls, admin, why):
    await calls.save(range(20), 100 if why == "expired" else LATER_MS)
    await admin.execute(f"BEGIN; {FIRST_OF_OWNER}")
    await calls.save([], erased=[OWNER] if why == "erased" else [])
    await calls.store.prune(200)
    assert await calls.held(range(20)) == ([0] if why == "expired" else [])
    assert await calls.count()
    await admin.execute("ROLLBACK")
    await calls.store.prune(200)
    assert await calls.count() == 0


@on_postgres
async def test_rows_that_were_written_late_are_deleted_on_every_page(calls):
    await calls.store.prune(1_000_000)
    for start in range(0, 400, 20):  # on 100 pages
        await calls.save(range(start + 1, start + 20), answer=bytes(1_900))
        await calls.save([start], 100)
    for _ in range(4):
        await calls.store.prune(1_000_000)
    assert (await calls.count(), await calls.count("parti_receipt")) == (380, 20)


@on_postgres
async def test_a_wrong_clock_does_not_stop_later_clean_ups(calls, url):
    await calls.store.prune(LATER_MS)
    await calls.save(range(3), 100)
    await calls.store.prune(200)
    assert await select(url, "SELECT DISTINCT number FROM parti_serial WHERE one > 1") == [(200,)]
