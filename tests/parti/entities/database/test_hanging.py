"""Statements that hang in PostgreSQL do not fill it with connections."""

from __future__ import annotations

import asyncio
import contextlib

import asyncpg
import pytest

from parti.entities.stores import Fence, Saved, Write, _postgres_pool, store_at
from parti.entities.stores._postgres_abandoned import ABANDONED_MAX
from parti.entities.stores._postgres_session import SET_UP_LOCK, StillRunningError
from parti.entities.stores._scan import open_scan
from tests.parti.entities.databases import install_routines_of_0_8
from tests.parti.entities.tapped import execute
from tests.support.postgres import running_postgres, url_of
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.external]
FENCE = Fence(1, 0, 1, 10)
WRITE = Write(FENCE, {("K", "a"): Saved(1, b"data")})
ANSWERS = "INSERT INTO parti_receipt SELECT 1, 0, n, n, '' FROM generate_series(100, 120) AS n"
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type IN ('Lock', 'IPC')"
WAITING += " AND application_name = 'worker'"
PROBE = "SELECT pg_logical_emit_message(true, '', '')"  # a commit that writes to the log
SLOW_READ = "SELECT pg_advisory_xact_lock_shared(7) WHERE $1::text NOTNULL"


@pytest.fixture(scope="module")
def server():
    with running_postgres("fsync=off") as started:
        yield started


@pytest.fixture
async def admin(server):
    connection = await asyncpg.connect(f"{server.url}&synchronous_commit=local")
    yield connection
    await connection.close()


@pytest.fixture
def url(server):
    return server.fresh_url()


@pytest.fixture
async def worker(url):
    store = store_at(f"{url}&application_name=worker")
    yield store
    await store.close()


@contextlib.asynccontextmanager
async def absent_standby(server, admin):
    async def require(names):
        await admin.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
        await admin.execute("SELECT pg_reload_conf()")

    await require("*")
    # The server applies the setting a moment later. A commit that waits shows that it has.
    probes = []
    while not await admin.fetchval("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"):
        if all(probe.done() for probe in probes):
            probes = [asyncio.ensure_future(execute(server.url, PROBE))]
        await asyncio.sleep(0.01)
    try:
        yield
    finally:
        await require("")
        await asyncio.gather(*probes)


async def abandon_until_refused(store, admin, call):
    """Give up each attempt once it waits in the server; return how many processes are left."""
    for number in range(ABANDONED_MAX + 2):
        attempt = asyncio.ensure_future(call(number))
        while not attempt.done() and await admin.fetchval(WAITING) <= number:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        if attempt.done():
            with pytest.raises(StillRunningError, match="pg_stat_activity"):
                await attempt
            break
        attempt.cancel()
        await asyncio.wait([attempt])
        await store.close()
    return await admin.fetchval(WAITING)


async def until_none_waits(server):
    await until(lambda: server.sql(WAITING) == "0")


async def test_expired_answers_are_deleted_without_the_standby(server, admin, url, worker):
    await worker.take("c", [FENCE])
    await install_routines_of_0_8(url)
    await execute(url, ANSWERS)
    await worker.close()
    async with absent_standby(server, admin), asyncio.timeout(10):
        await worker.prune(200)  # its new connection also replaces the routines
    assert server.sql(f"SELECT count(*) FROM {url.rpartition('=')[2]}.parti_receipt") == "0"


@pytest.mark.parametrize("statement", ["commit", "take"])
async def test_an_absent_standby_holds_few_connections(server, admin, url, worker, statement):
    await worker.take("c", [FENCE])
    await execute(url, ANSWERS)
    call = {
        "commit": lambda _: worker.commit([WRITE]),
        "take": lambda _: worker.take("c", [FENCE]),
    }[statement]
    async with absent_standby(server, admin):
        assert await abandon_until_refused(worker, admin, call) == ABANDONED_MAX
        assert await worker.keys("K") == []  # reads go on, and see nothing that is not replicated
    await until_none_waits(server)
    await call(9)


async def test_a_locked_table_holds_few_connections(server, admin, url, worker):
    await worker.take("c", [FENCE])
    async with admin.transaction():
        await admin.execute(f"LOCK {url.rpartition('=')[2]}.parti_fence")
        watcher = await asyncpg.connect(server.url)  # a transaction sees no new activity
        left = await abandon_until_refused(worker, watcher, lambda _: worker.stored_fences([FENCE]))
        await watcher.close()
    assert left == ABANDONED_MAX
    await until_none_waits(server)
    assert await worker.stored_fences([FENCE]) == [FENCE]


async def test_a_set_up_that_hangs_holds_few_connections(server, admin, worker):
    await admin.execute(SET_UP_LOCK.replace("_xact", ""))
    assert await abandon_until_refused(worker, admin, lambda _: worker.keys("K")) == ABANDONED_MAX
    await admin.execute("SELECT pg_advisory_unlock_all()")
    await until_none_waits(server)
    assert await worker.keys("K") == []


async def test_a_connection_that_is_given_up_at_its_deadline_counts(
    server, admin, worker, monkeypatch
):
    await worker.take("c", [FENCE])
    await admin.execute("SELECT pg_advisory_lock(7)")
    for number in range(1, ABANDONED_MAX + 1):
        read = asyncio.ensure_future(worker._fetch(SLOW_READ))
        await until(lambda n=number: server.sql(WAITING) == str(n))
        with monkeypatch.context() as patch:
            patch.setattr(_postgres_pool, "SILENCE_S_MAX", 0)
            read.cancel()
            await until(lambda: not worker._pool._running)
    with pytest.raises(StillRunningError):
        await worker._fetch(SLOW_READ)
    await admin.execute("SELECT pg_advisory_unlock_all()")
    await until_none_waits(server)
    assert await worker._fetch(SLOW_READ)


async def test_a_scan_passes_over_a_host_that_is_starting(server, url, worker):
    await worker.take("c", [FENCE])
    await worker.commit([WRITE])
    error = b"SFATAL\0C57P03\0Mthe database system is starting up\0\0"

    async def refuse(reader, writer):
        await reader.read(1024)
        writer.write(b"E" + (len(error) + 4).to_bytes(4) + error)
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1") as starting:
        port = starting.sockets[0].getsockname()[1]
        both = url.replace(server.url, url_of(port, server.port))
        async with contextlib.aclosing(await open_scan(both)) as scan:
            assert [row async for row in scan.due()] == []
        with pytest.raises(ConnectionError, match=r"host 1: .*starting up; host 2: .*unknown_role"):
            await open_scan(both.replace("parti@", "unknown_role@"))
