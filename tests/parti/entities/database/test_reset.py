"""`parti entities reset` empties what is parti's, and only while no worker is connected."""

import asyncio
import contextlib
import sqlite3

import asyncpg
import pytest
from click.testing import CliRunner

import parti
from parti.entities._reset import postgres as postgres_reset
from parti.entities._reset import sqlite as sqlite_reset
from parti.entities._reset.command import reset
from parti.entities._reset.contents import InUseError
from parti.entities._runtime.releases import RenamedError
from parti.entities._tables.definition import define
from parti.entities._tables.manage import create_table
from parti.entities.stores import Fence, Saved, Write, store_at
from parti.entities.stores._postgres_session import WITHOUT_SCHEMA
from parti.entities.stores.testing import StoreContract
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_cli.main import root
from parti_cli.plugin import plugin
from tests.parti.entities.databases import on_both, on_postgres, with_servers
from tests.parti.entities.tapped import execute, select
from tests.support.postgres import through_pgbouncer
from tests.support.waiting import until

pytestmark = pytest.mark.slow

FENCE = Fence(1, 0, 1, 1)
STATES = {("K", "a"): Saved(1, b"\x80")}


class Account(parti.Entity):
    cents: int = 0

    async def charge(self, cents: int) -> int:
        self.cents += cents
        self.remind(Account.charge, 1, after=3_600)
        return self.cents


class Renamed(parti.Entity, name="Account"):
    balance: int = 0

    async def charge(self, cents: int) -> int:
        self.balance += cents
        return self.balance


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(sqlite_reset, "LOCK_WAIT_S", 0.01)
    monkeypatch.setattr(postgres_reset, "WATCH_S", 0.1)


async def emptied(url, note=lambda _: None):
    """Reset once the server has noticed that the test's connections are closed."""
    async with asyncio.timeout(30):
        while True:
            with contextlib.suppress(InUseError):
                return await reset(url, note)


@contextlib.asynccontextmanager
async def used(url):
    """Yield a store that has saved one entity, and is still connected."""
    store = store_at(url)
    try:
        await store.take("c", [FENCE])
        await store.commit([Write(FENCE, {**STATES})])
        yield store
    finally:
        await store.close()


async def fill(url):
    async with used(url):
        pass


async def filled_tables(url):
    query = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema"
    if url.startswith("sqlite"):
        query = "SELECT name FROM sqlite_master WHERE type = 'table'"
    return {x for (x,) in await select(url, query) if await select(url, f"SELECT 1 FROM {x}")}


def command(*arguments, **options):
    return CliRunner().invoke(root, ["entities", "reset", *arguments], **options)


@on_both
async def test_the_same_cluster_starts_over_with_a_renamed_field(url):
    await execute(url, "CREATE TABLE parti_own (x int); INSERT INTO parti_own VALUES (1)")
    async with Sandbox(Account, store=url) as box:
        await create_table(url, define("Account", "accounts", ["cents:number"]), lambda _: None)
        assert await box.entity(Account, "a", call_id="1").charge(100) == 100
        await box.worker.stop()
        with pytest.raises(RenamedError):
            async with parti.EntityWorker(Renamed, store=url, address=box.sidecar.address) as new:
                await new.ready()
        before = await filled_tables(url)
        assert before >= {"accounts", "parti_call", "parti_receipt", "parti_release", "parti_fence"}
        assert (await emptied(url))[1:] == (1, 1)
        kept = {"parti_own", "parti_database", "parti_serial"}
        assert await filled_tables(url) - {"parti_query_table", "parti_query_fields"} == kept
        async with parti.EntityWorker(Renamed, store=url, address=box.sidecar.address):
            assert await box.client.entity(Renamed, "a", call_id="1").charge(5) == 5
        assert await select(url, "SELECT key FROM accounts") == [("a",)]


@on_both
async def test_a_new_cluster_is_told_the_command_and_starts_over(url, caplog):
    await fill(url)
    async with FakeSidecar(partitions=4) as sidecar:
        async with parti.EntityWorker(Account, store=url, address=sidecar.address):
            await until(lambda: "parti entities reset STORE" in caplog.text)
        await emptied(url)
        async with (
            parti.EntityWorker(Account, store=url, address=sidecar.address),
            parti.Client(sidecar.address) as client,
        ):
            assert await client.entity(Account, "a").charge(5) == 5


@on_both
async def test_a_connected_worker_is_noticed_although_it_has_no_partition_and_is_silent(url):
    await fill(url)
    store = store_at(url)
    await store.identity("c")
    for dry_run in (True, False):
        with pytest.raises(InUseError, match="a worker"):
            await reset(url, pytest.fail, dry_run=dry_run)
    assert await store.load([*STATES]) == STATES
    await store.close()
    assert (await emptied(url)).entities == 1


@on_both
async def test_a_worker_that_was_disconnected_saves_nothing_from_before(url):
    async with used(url) as store:
        await store.close()
        await emptied(url)
        assert not await store.commit([Write(FENCE._replace(token=2), {**STATES})])
        assert not await store.load([*STATES])


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_a_worker_that_starts_during_a_reset_of_sqlite_cannot_read(url, monkeypatch):
    def contents(database, file):
        with (
            contextlib.closing(sqlite3.connect(file, timeout=0)) as other,
            pytest.raises(sqlite3.OperationalError, match="locked"),
        ):
            other.execute("SELECT * FROM parti_entity")
        return real(database, file)

    await fill(url)
    real = sqlite_reset._contents
    monkeypatch.setattr(sqlite_reset, "_contents", contents)
    assert (await reset(url, pytest.fail)).entities == 1


@on_postgres
async def test_a_worker_that_starts_during_a_reset_of_postgres_stops_it(url, monkeypatch):
    await fill(url)
    monkeypatch.setattr(postgres_reset, "WATCH_S", 60)
    store, other, watching = store_at(url), await asyncpg.connect(url), asyncio.Event()
    await until_only(other)
    resetting = asyncio.ensure_future(reset(url, lambda _: watching.set()))
    await watching.wait()
    assert await store.identity("c")
    with pytest.raises(InUseError):
        await resetting
    assert await store.load([*STATES]) == STATES
    await store.close()
    await other.close()


async def until_only(connection):
    query = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
    async with asyncio.timeout(30):
        while await connection.fetchval(query) > 1:
            pass


@pytest.mark.process
async def test_every_statement_of_a_store_identifies_its_connection(postgres, monkeypatch):
    seen, real = set(), postgres_reset.Session.fetch

    async def fetch(self, statement, *values, **options):
        seen.add((statement.format(self.schema), self.schema))
        return await real(self, statement, *values, **options)

    monkeypatch.setattr(postgres_reset.Session, "fetch", fetch)
    for name in (x for x in vars(StoreContract) if x.startswith("test_")):
        store = store_at(postgres.fresh_url())
        await getattr(StoreContract(), name)(store)
        await store.close()
    assert len({text.replace(schema, "") for text, schema in seen}) > 15
    for text, schema in seen:  # the server shows 1,023 bytes
        assert postgres_reset._is_of_worker(text[:1_023], schema), text
        assert not postgres_reset._is_of_worker(text, schema[1:])
    assert all(postgres_reset._is_of_worker(text[:1_023], "s") for text in WITHOUT_SCHEMA)


@on_postgres
async def test_other_programs_and_the_workers_of_other_schemas_are_left_alone(postgres, url):
    await fill(url)
    other, notes = await asyncpg.connect(url), []
    await other.fetch("SELECT * FROM parti_entity")
    async with used(postgres.fresh_url()) as store:
        assert (await emptied(url, notes.append)).entities == 1
        assert await store.load([*STATES]) == STATES
    assert notes
    await other.close()


@on_postgres
async def test_tables_further_on_the_search_path_are_not_taken_for_the_missing_ones(postgres, url):
    await fill(url)
    with pytest.raises(LookupError, match="has no tables of entities"):
        await reset(f"{postgres.fresh_url()},{url.rpartition('=')[2]}", pytest.fail)


@on_postgres
async def test_a_foreign_key_never_empties_a_table_of_the_user(url):
    await fill(url)
    await execute(
        url,
        """CREATE TABLE own (kind text, key text,
            FOREIGN KEY (kind, key) REFERENCES parti_entity ON DELETE CASCADE);
        INSERT INTO own VALUES ('K', 'a')""",
    )
    with pytest.raises(ValueError, match="own"):
        await emptied(url)
    assert await filled_tables(url) >= {"own", "parti_entity", "parti_fence"}


@on_postgres
async def test_a_connection_that_cannot_be_seen_counts_if_its_role_could_be_a_worker(postgres, url):
    role = url.rpartition("=")[2]
    postgres.sql(
        f"CREATE ROLE {role} LOGIN; CREATE ROLE {role}x LOGIN; ALTER SCHEMA {role} OWNER TO {role}"
    )
    own = url.replace("parti@", f"{role}@")
    await fill(own)
    other = await asyncpg.connect(url)
    await until_only(other)
    with pytest.raises(InUseError, match=f"cannot see .* {other.get_server_pid()} of role parti"):
        await reset(own, pytest.fail)
    await other.close()
    other_role = await asyncpg.connect(url.replace("parti@", f"{role}x@"))
    assert (await emptied(own, pytest.fail)).entities == 1
    await other_role.close()


@with_servers
async def test_a_worker_behind_a_shared_pooler_is_noticed(postgres, monkeypatch):
    url, watching = postgres.fresh_url(), asyncio.Event()
    monkeypatch.setattr(postgres_reset, "WATCH_S", 60)
    with through_pgbouncer(url, pool_size=1) as pooled:
        async with used(pooled) as store:
            with pytest.raises(InUseError):
                await reset(url, pytest.fail)
            with pytest.raises(ValueError, match="pooler"):
                await reset(pooled, pytest.fail)
            postgres.run("psql", "-XAt", "-c", "SELECT 1", pooled.partition("&")[0])
            resetting = asyncio.ensure_future(reset(url, lambda _: watching.set()))
            await watching.wait()
            await store.identity("c")  # as the worker's periodic check does
            with pytest.raises(InUseError):
                await resetting
            assert await store.load([*STATES]) == STATES


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
def test_nothing_is_deleted_without_a_confirmation(url, monkeypatch):
    asyncio.run(fill(url))
    piped = command(url, input="y\n")
    assert (piped.exit_code, "--yes" in piped.stderr) == (2, True)
    with monkeypatch.context() as patch:
        patch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
        assert command(url, input="n\n").exit_code == command(url, input="\n").exit_code == 1
        assert "(entities: 1," in command(url, input="y\n").stdout
    assert "(entities: 0," in command(url, "--yes").stdout


def test_a_wrong_store_is_named_and_not_created(tmp_path):
    (text := tmp_path / "notes").write_text("no database" * 100)
    sqlite3.connect(empty := tmp_path / "empty.db").close()
    for store, cause in (
        (f"sqlite:///{tmp_path}/typo.db", "no database at"),
        (f"sqlite:///{empty}", "no tables of entities"),
        (f"sqlite:///{text}", "not a database"),
        ("mysql://user:secret@127.0.0.1/db", "must begin with"),
    ):
        result = command(store, "-y")
        assert (result.exit_code, cause in result.stderr) == (1, True), result.stderr
        assert "secret" not in result.output
    assert sorted(tmp_path.iterdir()) == [empty, text]


def test_the_plugin_points_to_the_command():
    result = CliRunner().invoke(plugin, ["entities", "orders", "reset", "sqlite:///x.db"])
    assert (result.exit_code, "parti entities reset STORE" in result.stderr) == (2, True)
