"""PostgreSQL stores share a server's connections, and one call cannot stop the others."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time

import asyncpg
import pytest

import parti
from parti.entities.stores import Fence, Saved, Write, _postgres_pool, store_at
from parti.entities.stores._postgres_session import Session
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti.entities.table_helpers import save
from tests.parti.entities.tapped import execute, select
from tests.support.postgres import running_postgres
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.external]
FENCE = Fence(1, 0, 1, 10)
WRITE = Write(FENCE, {("K", "a"): Saved(1, b"data")})
BACKEND = "SELECT pg_backend_pid() WHERE $1::text NOTNULL"
# A read that waits until the test releases a lock, and then returns its connection's process id.
SLOW_READ = "SELECT pg_backend_pid(), pg_advisory_xact_lock_shared(7) WHERE $1::text NOTNULL"
SLOW_FOR_ONE_KEY = """
CREATE FUNCTION dawdle() RETURNS trigger LANGUAGE plpgsql AS
$$ BEGIN PERFORM pg_sleep(60); RETURN NEW; END $$;
CREATE TRIGGER slow BEFORE INSERT ON parti_entity FOR EACH ROW WHEN (NEW.key = 'large')
EXECUTE FUNCTION dawdle()
"""


@pytest.fixture
async def admin(postgres):
    connection = await asyncpg.connect(postgres.url)
    yield connection
    await connection.close()


@pytest.fixture
async def taken(postgres):
    store = store_at(f"{postgres.fresh_url()}&application_name=taken")
    await store.take("c", [FENCE])
    yield store
    await store.close()


@pytest.fixture
def quick_checks(monkeypatch):
    monkeypatch.setattr(_postgres_pool, "SPARE_CHECK_S", 0.05)


async def until_counted(connection, rows: str, expected: int) -> None:
    async with asyncio.timeout(60):
        while await connection.fetchval(f"SELECT count(*) FROM {rows}") != expected:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def until_blocked(admin, count: int) -> None:
    await until_counted(admin, "pg_locks WHERE NOT granted", count)


async def test_slow_reads_leave_a_connection_to_commits_and_spares_are_returned(
    taken, admin, monkeypatch, quick_checks
):
    await admin.execute("SELECT pg_advisory_lock(7)")
    reads = asyncio.gather(*(taken._fetch(SLOW_READ) for _ in range(100)))
    await until_blocked(admin, _postgres_pool.CONNECTIONS_MAX - 1)
    assert await asyncio.wait_for(taken.commit([WRITE]), 60) == {FENCE.token}
    await admin.execute("SELECT pg_advisory_unlock(7)")
    await reads
    monkeypatch.setattr(_postgres_pool, "SPARE_IDLE_S", 0)
    await until_counted(admin, "pg_stat_activity WHERE application_name = 'taken'", 1)


async def test_a_caller_that_leaves_closes_no_connection(taken, admin, monkeypatch):
    monkeypatch.setattr(_postgres_pool, "CONNECTIONS_MAX", 1)
    before = await taken._fetch(BACKEND)
    await admin.execute("SELECT pg_advisory_lock(7)")
    read = asyncio.ensure_future(taken._fetch(SLOW_READ))
    await until_blocked(admin, 1)
    read.cancel()
    await asyncio.wait({read})
    await admin.execute("SELECT pg_advisory_unlock(7)")
    assert await taken._fetch(BACKEND) == before


async def test_a_connection_that_stays_silent_after_its_caller_left_is_replaced(
    taken, admin, monkeypatch
):
    monkeypatch.setattr(_postgres_pool, "CONNECTIONS_MAX", 1)
    before = await taken._fetch(BACKEND)
    await admin.execute("SELECT pg_advisory_lock(7)")
    read = asyncio.ensure_future(taken._fetch(SLOW_READ))
    await until_blocked(admin, 1)
    with monkeypatch.context() as patch:
        patch.setattr(_postgres_pool, "SILENCE_S_MAX", 0)
        read.cancel()
        await asyncio.wait({read})
    assert await asyncio.wait_for(taken._fetch(BACKEND), 60) != before


async def test_a_connection_that_stays_silent_in_a_check_for_room_is_closed(
    taken, admin, monkeypatch, quick_checks
):
    monkeypatch.setattr(_postgres_pool, "SPARE_IDLE_S", 3600)
    await asyncio.gather(taken._fetch(BACKEND), taken.commit([WRITE]))  # which opens a spare
    await until(lambda: taken._pool._size > 1)
    silent = []

    async def has_room(session):
        silent.append(session.connection)
        await session.fetch(SLOW_READ, ())

    await admin.execute("SELECT pg_advisory_lock(7)")
    monkeypatch.setattr(Session, "has_room", has_room)
    monkeypatch.setattr(_postgres_pool, "SILENCE_S_MAX", 0.2)
    await until(lambda: silent and silent[0].is_closed())


@pytest.mark.parametrize(("limited", "later"), [("ROLE", False), ("DATABASE", True)])
async def test_busy_spares_are_returned_when_other_clients_need_room(
    postgres, admin, monkeypatch, limited, later
):
    """The room is checked when a spare is opened, and again at each interval."""
    monkeypatch.setattr(_postgres_pool, "SPARE_CHECK_S", 0.05 if later else 3600)
    name = f"small_{limited.lower()}"
    await admin.execute(f"CREATE ROLE {name} LOGIN")
    await admin.execute(f"CREATE DATABASE {name} OWNER {name}")
    await admin.execute(f"ALTER {limited} {name} CONNECTION LIMIT {100 if later else 4}")
    url = postgres.url.replace("parti@", f"{name}@").replace("/postgres?", f"/{name}?")
    store, backends = store_at(url), set()
    query = "SELECT pg_backend_pid(), pg_sleep(0.1) WHERE $1::text NOTNULL"

    async def read() -> None:
        while True:
            backends.add((await store._fetch(query))[0][0])

    readers = [asyncio.create_task(read()) for _ in range(12)]
    await until(lambda: len(backends) > 1)
    if later:
        await until(lambda: store._pool._size == _postgres_pool.CONNECTIONS_MAX)
        await admin.execute(f"ALTER {limited} {name} CONNECTION LIMIT 4")
    await until_counted(admin, f"pg_stat_activity WHERE usename = '{name}'", 1)
    assert not any(reader.done() for reader in readers)
    for reader in readers:
        reader.cancel()
    await asyncio.wait(readers)
    await store.close()


async def test_90_busy_stores_commit_on_a_default_server_also_after_its_restart(quick_checks):
    commits, count = [0] * 90, 90

    async def retried(call):
        while True:
            with contextlib.suppress(Exception):  # as a worker does; a crash causes many sorts
                return await call()

    async def commit(store, number: int) -> None:
        fence = Fence(count, number, 1, number << 32)
        await retried(lambda: store.take("c", [fence]))
        for token in itertools.count(fence.token):
            write = Write(fence._replace(token=token), {("K", str(number)): Saved(1, b"")})
            assert await retried(lambda write=write: store.commit([write])) == {token}
            commits[number] += 1
            await asyncio.sleep(0.05)

    async def read(store) -> None:
        while True:  # keeps the store's connections busy, so that it wants spares
            await retried(lambda: store._fetch("SELECT pg_sleep(0.1) WHERE $1::text NOTNULL"))

    async def until_all_have_committed() -> None:
        before = [*commits]
        await until(lambda: all(now >= then + 3 for now, then in zip(commits, before, strict=True)))

    with running_postgres("max_connections=100", "fsync=off") as server:
        stores = [store_at(server.url) for _ in range(count)]
        await stores[0].identity("c")
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(commit(*pair[::-1])) for pair in enumerate(stores)]
            tasks += [group.create_task(read(store)) for store in stores * 3]
            await until_all_have_committed()
            await asyncio.to_thread(server.crash)
            await asyncio.to_thread(server.start)
            await until_all_have_committed()
            for task in tasks:
                task.cancel()
        for store in stores:
            await store.close()


def test_a_store_that_had_spares_serves_and_closes_in_another_event_loop(postgres):
    store = store_at(postgres.fresh_url())

    async def with_spares():
        await store.take("c", [FENCE])
        await asyncio.gather(store._fetch(BACKEND), store.commit([WRITE]))
        await until(lambda: store._pool._size > 1)
        await store.close()

    async def again():
        assert await store.keys("K") == ["a"]
        await store.close()

    asyncio.run(with_spares())
    asyncio.run(again())


async def test_all_calls_share_the_attempts_to_connect_which_back_off(postgres, monkeypatch):
    times = []

    async def refused(*_):
        times.append(time.monotonic())
        raise ConnectionRefusedError

    monkeypatch.setattr(Session, "connect", refused)
    store = store_at(postgres.url)
    for _ in range(5):
        errors = await asyncio.gather(*map(store.keys, "abcdefgh"), return_exceptions=True)
        assert {type(error) for error in errors} == {ConnectionRefusedError}
    assert len(times) == 5
    assert times[4] - times[3] >= _postgres_pool.CONNECT_RETRIES.step_ms(3) / 2000
    await store.close()


@pytest.mark.parametrize("cause", ["statement timeout", "does not exist"])
async def test_a_turn_whose_commit_is_always_aborted_fails_alone(postgres, cause):
    url = postgres.fresh_url()
    async with Sandbox(Log, store=f"{url}&statement_timeout=300") as box:
        assert await box.entity(Log, "a").add() == 1
        broken = SLOW_FOR_ONE_KEY.replace("pg_sleep", "absent")
        await execute(url, SLOW_FOR_ONE_KEY if "timeout" in cause else broken)
        calls = [box.entity(Log, key, timeout=60).add() for key in ("a", "large", "b")]
        first, failed, last = await asyncio.gather(*calls, return_exceptions=True)
    assert (first, last) == (2, 1)
    assert isinstance(failed, parti.HandlerFailed)
    assert cause in str(failed)


async def test_turns_wait_while_every_commit_times_out(postgres):
    url = postgres.fresh_url()
    async with Sandbox(Log, store=f"{url}&statement_timeout=300") as box:
        assert await box.entity(Log, "a").add() == 1
        obstacle = await asyncpg.connect(url)
        await obstacle.execute("BEGIN; LOCK parti_entity IN SHARE MODE")
        turn = asyncio.ensure_future(box.entity(Log, "a", timeout=60).add())
        await until(lambda: box.worker.entity_counts.store_failures >= 4 or turn.done())
        await obstacle.close()
        assert await turn == 2


@pytest.mark.parametrize(("setting", "used"), [("off", "on"), ("local", "local"), ("on", "on")])
async def test_a_commit_waits_for_the_disk_whatever_the_server_prefers(postgres, setting, used):
    url = postgres.fresh_url()
    store = store_at(f"{url}&synchronous_commit={setting}")
    await store.identity("c")
    await execute(
        url, "ALTER TABLE parti_entity ADD used text DEFAULT current_setting('synchronous_commit')"
    )
    await save(store, {"a": b"x"})
    await store.close()
    assert await select(url, "SELECT used FROM parti_entity") == [(used,)]


async def test_a_key_that_the_database_cannot_read_fails_alone_and_at_once(postgres):
    postgres.sql("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
    async with Sandbox(Log, store=postgres.url.replace("/postgres?", "/latin?")) as box:
        calls = [box.entity(Log, key, timeout=20).add() for key in ("a", "\N{SNOWMAN}", "b")]
        first, failed, last = await asyncio.gather(*calls, return_exceptions=True)
    assert (first, last) == (1, 1)
    assert isinstance(failed, parti.HandlerFailed)
    assert "LATIN1" in str(failed)
