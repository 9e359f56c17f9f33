"""The PostgreSQL store with standbys, poolers, TLS, restricted roles and several schemas."""

from __future__ import annotations

import asyncio
import itertools
import re
import shutil
import ssl
import subprocess
from contextlib import asynccontextmanager
from importlib import resources

import asyncpg
import pytest

from parti.entities.stores import Fence, Saved, Window, Write, store_at
from parti.entities.stores.postgres import PostgresStore
from parti.entities.stores.testing import stored_receipts
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti.entities.tapped import execute
from tests.support.postgres import running_postgres, running_replicated, through_pgbouncer
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.external]
FENCE = Fence(1, 0, 1, 10)
WRITE = Write(FENCE, {("K", "a"): Saved(1, b"data")})
LARGE = b"a large state" * 9_000
TOKENS = itertools.count(100, 2)
SET_METHOD = "ALTER TABLE parti_entity ALTER data SET COMPRESSION"
SESSION_STATE = """SELECT pg_backend_pid(), (SELECT count(*) FROM pg_prepared_statements),
    (SELECT string_agg(name, ',') FROM pg_settings
        WHERE source = 'session' AND setting <> reset_val AND name <> 'application_name')"""


async def owner_of(url, cluster="c"):
    async with opened(url) as store:
        return (await store.take(cluster, [FENCE])).cluster_id


@asynccontextmanager
async def connected(url):
    connection = await asyncpg.connect(url)
    try:
        yield connection
    finally:
        await connection.close()


@asynccontextmanager
async def opened(url):
    store = store_at(url)
    try:
        yield store
    finally:
        await store.close()


async def test_a_standby_is_never_read_and_a_failover_is_followed():
    with running_replicated() as pair:
        url = pair.fresh_url()
        async with Sandbox(Log, store=url, sleep_after=0) as box:
            assert await box.entity(Log, "a").add() == 1
            async with opened(url.replace(f",127.0.0.1:{pair.primary.port}", "")) as standby:
                with pytest.raises(ConnectionError, match="standby"):
                    await standby.load([("Log", "a")])
            await box.advance()
            await asyncio.to_thread(pair.fail_over)
            assert await box.entity(Log, "a", timeout=90).add() == 2


async def test_every_read_rejects_a_server_that_was_demoted_behind_a_pooler():
    with running_postgres() as server, through_pgbouncer(server.url) as url:
        stores = [store_at(url) for _ in range(4)]
        for store in stores:
            await store.take("c", [FENCE])
        server.sql("ALTER SYSTEM SET default_transaction_read_only = on")
        server.sql("SELECT pg_reload_conf()")
        await until(lambda: server.sql("SHOW transaction_read_only") == "on")
        for read in (
            stores[0].load([("K", "a")]),
            stores[1].receipt_rows().moduli(),
            stores[2].due([Window(0, 1, 0, 0, 1)], 0),
            stores[3].keys("K"),
        ):
            with pytest.raises(Exception, match="need the primary"):
                await read


async def test_a_direct_connection_parses_each_statement_once(postgres):
    async def prepared(session):
        query = "SELECT statement FROM pg_prepared_statements"
        return [re.search(r"parti_\w+", x)[0] for (x,) in await session.connection.fetch(query)]

    async with opened(postgres.fresh_url()) as store:
        for _ in range(2):
            await store.commit([WRITE])
            await store.load([("K", "a")])
            await store.keeps_any(bytes(16))  # a kept plan could scan a table that has grown
        assert sorted(await store._pool.run(prepared)) == ["parti_load", "parti_run_commit"]


async def test_a_pooler_in_transaction_mode_keeps_no_session_state(postgres):
    with through_pgbouncer(postgres.fresh_url(), pool_size=1) as url:
        other_client = ("psql", "-XAt", "-c", SESSION_STATE, url.partition("&")[0])
        before = postgres.run(*other_client)
        for _ in range(2):  # the second store shares the server connection of the first
            async with opened(url) as store:
                assert await store.identity("c")
                await store.take("c", [FENCE])
                assert await store.commit([WRITE]) == {FENCE.token}
                assert await store.load([("K", "a")]) == WRITE.states
                assert await store.due([Window(0, 1, 0, 0, 1)], 0) == [([], None)]
                assert await stored_receipts(store, FENCE) == []
                await store.prune(0)
        assert postgres.run(*other_client) == before


async def test_a_commit_that_waited_for_a_lock_succeeds_under_a_serializable_default(postgres):
    url = postgres.fresh_url()
    store = PostgresStore(url, server_settings={"default_transaction_isolation": "serializable"})
    await store.take("c", [FENCE])
    waiting = "SELECT 1 FROM pg_locks WHERE NOT granted"
    rewrite = f"""UPDATE parti_fence SET epoch = epoch; DO $$ BEGIN
        WHILE NOT EXISTS ({waiting}) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$"""
    obstacle = asyncio.ensure_future(execute(url, rewrite))
    await until(lambda: postgres.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    assert await store.commit([WRITE]) == {FENCE.token}
    await asyncio.gather(obstacle, store.close())


async def test_tables_further_on_the_search_path_are_used_only_by_their_cluster(postgres):
    old, new = postgres.fresh_url(), postgres.fresh_url()
    both, first = f"{new},{old.rpartition('=')[2]}", new.rpartition("=")[2]
    tables = f"SELECT count(*) FROM pg_tables WHERE schemaname = '{first}'"
    await owner_of(old, "c")
    assert (await owner_of(both, "c"), postgres.sql(tables)) == ("c", "0")
    assert await owner_of(both, "d") == await owner_of(new, "e") == "d"


async def test_a_schema_may_have_any_name_but_must_exist(postgres):
    url = f"{postgres.url}&search_path=%22My%20%7Bshop%7D%22"
    with pytest.raises(LookupError, match=r"My \{shop\}"):
        await owner_of(url)
    postgres.sql('CREATE SCHEMA "My {shop}"')
    assert await owner_of(url) == "c"


async def test_a_role_without_the_right_to_create_needs_the_schema_prepared(postgres):
    url = postgres.fresh_url()
    schema, restricted = url.rpartition("=")[2], url.replace("parti@", "worker@")
    postgres.sql(f"CREATE ROLE worker LOGIN; GRANT USAGE ON SCHEMA {schema} TO worker")
    with pytest.raises(PermissionError, match=r"postgres_routines\.sql"):
        await owner_of(restricted)
    await owner_of(url)
    postgres.sql(f"GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO worker")
    assert await owner_of(restricted) == "c"


async def as_in_release_0_4(url):
    sql = (resources.files("parti.entities.stores") / "postgres_routines.sql").read_text()
    sql = sql.replace("'enable_sort', 'on'", "'enable_sort', 'off'")
    await execute(url, f"{sql} COMMENT ON PROCEDURE parti_run_commit IS NULL")


@pytest.mark.parametrize("older_routines", [False, True])
async def test_a_commit_reads_only_the_fences_of_its_own_partitions(postgres, older_routines):
    url = postgres.fresh_url()
    await owner_of(url)
    await execute(
        url, "INSERT INTO parti_fence SELECT 2000, n, 1, 1 FROM generate_series(1, 999) n"
    )
    if older_routines:
        await as_in_release_0_4(url)
    plans = "&session_preload_libraries=auto_explain&auto_explain.log_min_duration=0"
    plans += "&auto_explain.log_nested_statements=on&auto_explain.log_analyze=on"
    log = postgres.folder / "log"
    start = len(log.read_text())
    async with opened(url + plans) as store:
        assert await store.commit([WRITE]) == {FENCE.token}
    scans = re.findall(r"Scan.* on parti_fence .*actual.* rows=(\d+)", log.read_text()[start:])
    assert set(scans) == {"1"}


async def test_a_role_that_may_not_update_the_schema_starts_once_the_file_has_run(postgres):
    url = postgres.fresh_url()
    schema, restricted = url.rpartition("=")[2], url.replace("parti@", "tenant@")
    await owner_of(url)
    await as_in_release_0_4(url)
    await execute(url, "DROP TABLE parti_call, parti_serial, parti_release")
    postgres.sql(f"CREATE ROLE tenant LOGIN; GRANT USAGE ON SCHEMA {schema} TO tenant")
    postgres.sql(f"GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO tenant")
    with pytest.raises(PermissionError, match=r"postgres_routines\.sql.*grants"):
        await owner_of(restricted)
    sql = (resources.files("parti.entities.stores") / "postgres_routines.sql").read_text()
    await execute(url, sql)
    async with opened(restricted) as store:
        write = Write(FENCE, calls={b"x" * 32: (9, b"digest", b"answer")})
        assert await store.commit([write]) == {FENCE.token}
        assert (await store.take("c", [FENCE])).serial == 1
        await store.prune(10)


async def test_replacing_older_routines_changes_no_row(postgres):
    url = postgres.fresh_url()
    await owner_of(url)
    await as_in_release_0_4(url)
    await execute(url, "DELETE FROM parti_database")
    await owner_of(url)
    assert postgres.sql(f"SELECT count(*) FROM {url.rpartition('=')[2]}.parti_database") == "0"


def method_of_a_large_state(postgres, url):
    table = f"{url.rpartition('=')[2]}.parti_entity"
    return postgres.sql(f"SELECT pg_column_compression(data) FROM {table}")


async def save_a_large_state(store):
    fence = Fence(1, 0, 1, next(TOKENS))
    await store.take("c", [fence])
    assert await store.commit([Write(fence, {("K", "a"): Saved(1, LARGE)})]) == {fence.token}
    assert (await store.load([("K", "a")]))["K", "a"].data == LARGE


@pytest.mark.parametrize(
    ("before", "expected"), [(None, "lz4"), ("DEFAULT", "lz4"), ("pglz", "pglz")]
)
async def test_large_states_get_lz4_unless_a_method_was_chosen(postgres, before, expected):
    url = postgres.fresh_url()
    if before:
        await owner_of(url)
        await execute(url, f"{SET_METHOD} {before}")
    async with opened(url) as store:
        await save_a_large_state(store)
    assert method_of_a_large_state(postgres, url) == expected


@pytest.mark.parametrize("obstacle", ["lock", "right"])
async def test_a_store_that_cannot_choose_lz4_says_so_once_and_serves(postgres, obstacle, caplog):
    url = own = postgres.fresh_url()
    schema = url.rpartition("=")[2]
    await owner_of(url)
    await execute(url, f"{SET_METHOD} DEFAULT")
    if obstacle == "right":
        own = url.replace("parti@", "guest@")
        postgres.sql(f"CREATE ROLE guest LOGIN; GRANT USAGE ON SCHEMA {schema} TO guest")
        postgres.sql(f"GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO guest")
    caplog.set_level("INFO", "parti.entities")
    async with connected(url) as reader, opened(own) as store, asyncio.timeout(4):
        if obstacle == "lock":
            await reader.execute("BEGIN; SELECT FROM parti_entity")
        await save_a_large_state(store)
        second = await store._open_session()
        await second.connection.close()
    assert caplog.text.count(f"ALTER TABLE {schema}.parti_entity") == 1
    assert method_of_a_large_state(postgres, url) == "pglz"
    async with opened(url) as store:
        assert (await store.load([("K", "a")]))["K", "a"].data == LARGE
        await save_a_large_state(store)
    assert method_of_a_large_state(postgres, url) == "lz4"


async def test_tls_urls_of_providers_connect_and_the_system_roots_are_checked(monkeypatch):
    with running_postgres() as server:
        certificate = server.folder / "data" / "server.crt"
        command = "openssl req -x509 -nodes -subj /CN=db -addext subjectAltName=IP:127.0.0.1"
        command += " -newkey ec -pkeyopt ec_paramgen_curve:prime256v1"
        command += " -keyout server.key -out server.crt"
        options = {"cwd": certificate.parent, "check": True, "capture_output": True}
        await asyncio.to_thread(subprocess.run, command.split(), **options)
        shutil.chown(certificate.with_suffix(".key"), certificate.parent.owner())
        server.sql("ALTER SYSTEM SET ssl = on")
        server.crash()
        server.start()
        url = server.url.partition("?")[0]
        with pytest.raises(ssl.SSLCertVerificationError, match="CA file in sslrootcert"):
            await owner_of(f"{url}?sslrootcert=system")
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        for query in (
            "sslmode=verify-full&sslrootcert=system",
            "ssl=require&connect_timeout=60&channel_binding=prefer&keepalives=1&pgbouncer=true",
        ):
            assert await owner_of(f"{url}?{query}") == "c"
