"""Query tables are created, kept current, replaced and dropped while turns run."""

from __future__ import annotations

import asyncio
import random
import sqlite3
from contextlib import asynccontextmanager

import asyncpg
import pytest

import parti
from parti.entities._tables import manage
from parti.entities._tables import postgres as postgres_tables
from parti.entities._tables.definition import define
from parti.entities.stores import StoreRefusedError
from parti.entities.stores._columns import quoted
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both, on_postgres
from tests.parti.entities.kinds import Log
from tests.parti.entities.table_helpers import PAST, Account, command, save, triggers
from tests.parti.entities.tapped import execute, select
from tests.support.postgres import through_pgbouncer
from tests.support.waiting import until

OWED = "SELECT key, owed FROM accounts ORDER BY key"


@pytest.fixture
async def box(store):
    async with Sandbox(Account, Log, store=store) as sandbox:
        await sandbox.entity(Account, "a").bill(1, PAST)
        yield sandbox


async def accounts(url, *more, exit_code=0):
    arguments = ("table", url, "Account", "accounts", "owed:number", *more)
    return await command(*arguments, exit_code=exit_code)


@asynccontextmanager
async def open_transaction(url, statement):
    link = await asyncpg.connect(url)
    try:
        await link.execute(f"BEGIN; {statement}")
        yield
        await link.execute("COMMIT")
    finally:
        await link.close()


@pytest.mark.slow
@on_both
async def test_a_query_sees_each_answered_turn(box, url):
    overdue = "SELECT key, version, owed FROM accounts WHERE due < current_timestamp ORDER BY key"
    await box.entity(Account, "b").bill(5)
    printed = await accounts(url, "due:TIME", "owde:number", "paid=owed:bool")
    assert "due: 1 set, 1 null, 0 absent, 0 of" in printed
    assert "owde: 0 set, 0 null, 2 absent, 0 of" in printed
    assert "paid: 0 set, 0 null, 0 absent, 2 of" in printed
    await box.entity(Account, "b").bill(2, PAST)
    await box.entity(Account, "c").bill(3, PAST.replace(year=2999))
    await box.entity(Log, "a").add()
    assert await select(url, overdue) == [("a", 1, 1), ("b", 1, 2)]
    await box.entity(Account, "a").close()
    assert await select(url, OWED) == [("b", 2), ("c", 3)]


@pytest.mark.slow
@on_both
async def test_a_table_is_filled_and_replaced_while_entities_change(url, store):
    chance, model = random.Random(1), {str(number): {"n": 0} for number in range(1_500)}
    await save(store, model)
    for _ in range(2):
        table = define("K", "ks", ["n:number"])
        filling = asyncio.create_task(manage.create_table(url, table, print, replace=True))
        while not filling.done():
            states = [None, {"n": chance.randrange(1_000)}]
            some = {str(chance.randrange(1_700)): chance.choice(states) for _ in range(16)}
            await save(store, some)
            model |= some
        await filling
        expected = {key: state["n"] for key, state in model.items() if state}
        assert dict(await select(url, "SELECT key, n FROM ks")) == expected


@on_postgres
async def test_a_fill_waits_for_rows_that_are_being_written(url, store, postgres):
    await save(store, {key: {"n": 1} for key in "abc"})
    database, table = await manage._open(url, print), define("K", "ks", ["n:number"])
    await database.begin(table)
    writing = "DELETE FROM parti_entity WHERE key = 'a'; "
    async with open_transaction(url, f"{writing}SELECT FROM parti_entity FOR UPDATE"):
        filling = asyncio.create_task(database.fill(table, ""))
        await until(lambda: postgres.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
    await filling
    await database.aclose()
    assert await select(url, f"SELECT key FROM {table.draft} ORDER BY key") == [("b",), ("c",)]


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("then", ["again", "drop"])
async def test_an_interrupted_fill_shows_no_table_and_is_cleaned_up(box, url, monkeypatch, then):
    def interrupt(text):
        if text == "1 entities copied":
            raise InterruptedError

    monkeypatch.setattr(manage, "PROGRESS_EVERY_S", 0)
    with pytest.raises(InterruptedError):
        await manage.create_table(url, define("Account", "accounts", ["due:time"]), interrupt)
    with pytest.raises((asyncpg.UndefinedTableError, sqlite3.OperationalError), match="accounts"):
        await select(url, OWED)
    await box.entity(Account, "b").bill(2)
    of_one_table = len(await triggers(url))
    if then == "again":
        await accounts(url)
        assert await select(url, OWED) == [("a", 1), ("b", 2)]
        assert len(await triggers(url)) == of_one_table
    assert "is dropped" in await accounts(url, "--drop")
    assert await triggers(url) == []


@pytest.mark.slow
@on_both
async def test_a_plain_drop_fails_no_turn_and_a_foreign_table_is_left_alone(box, url):
    await accounts(url)
    assert "--replace" in await accounts(url, "due:time", exit_code=1)
    await execute(url, "DROP TABLE accounts")
    await box.entity(Account, "a").bill(2)
    await execute(url, "CREATE TABLE accounts (key text PRIMARY KEY, version int, owed int)")
    await box.entity(Account, "a").bill(3)
    for option in ("--replace", "--drop"):
        assert "not a query table" in await accounts(url, option, exit_code=1)
    assert await select(url, OWED) == []
    assert box.worker.entity_counts.store_failures == 0


@pytest.mark.slow
@on_both
async def test_a_dropped_column_fails_only_its_kind_until_the_table_is_replaced(box, url):
    await accounts(url)
    await execute(url, "ALTER TABLE accounts DROP COLUMN owed")
    with pytest.raises(parti.HandlerFailed, match="owed"):
        await box.entity(Account, "a").bill(2)
    assert await box.entity(Log, "a").add() == 1
    await accounts(url, "--replace")
    await box.entity(Account, "b").bill(3)
    assert await select(url, OWED) == [("a", 1), ("b", 3)]


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_a_view_in_sqlite_shows_the_replacement(box, url):
    await accounts(url)
    await execute(url, f"CREATE VIEW debts AS {OWED}")
    await accounts(url, "due:time", "--replace")
    await box.entity(Account, "a").bill(2)
    assert await select(url, "SELECT * FROM debts") == [("a", 2)]


@on_both
async def test_a_replacement_prints_the_statements_of_the_indexes_that_it_drops(url):
    await accounts(url)
    await execute(url, "CREATE INDEX by_owed ON accounts (owed)")
    notes, table = [], define("Account", "accounts", ["owed:number"])
    await manage.create_table(url, table, notes.append, replace=True)
    (statement,) = (note for note in notes if note.startswith("CREATE"))
    assert ("CONCURRENTLY" in statement) == url.startswith("postgres")
    await execute(url, statement)
    await execute(url, "DROP INDEX by_owed")


@pytest.mark.slow
@on_both
async def test_a_unique_index_outlasts_every_repetition_and_replacement(box, url):
    await accounts(url)
    await execute(url, "CREATE UNIQUE INDEX by_owed ON accounts (owed)")
    assert "by_owed" in await accounts(url, "due:time", "--replace", exit_code=1)
    for options in ((), ("--replace",)):
        await execute(url, "UPDATE accounts SET owed = NULL")
        assert "1 set" in await accounts(url, *options)
        assert await select(url, OWED) == [("a", 1)]
    with pytest.raises(parti.HandlerFailed, match="owed"):
        await box.entity(Account, "b").bill(1)


@on_both
@pytest.mark.parametrize("other", ["Log owed:number", "Account owed:text", "Account owed=x:number"])
async def test_another_kind_type_or_field_is_no_repetition(url, other):
    await accounts(url)
    kind, column = other.split()
    assert "--replace" in await command("table", url, kind, "accounts", column, exit_code=1)


@on_postgres
async def test_a_text_that_an_index_cannot_hold_fails_only_its_commit(url, store):
    text = random.Random(1).randbytes(5_000).hex()
    await command("table", url, "K", "ks", "note:text")
    await execute(url, "CREATE INDEX ON ks USING hash (note); CREATE INDEX tree ON ks (note)")
    with pytest.raises(StoreRefusedError, match="index"):
        await save(store, {"a": {"note": text}})
    await execute(url, "DROP INDEX tree")
    await save(store, {"a": {"note": text}})
    assert await select(url, "SELECT note FROM ks") == [(text,)]


@on_postgres
async def test_a_drop_during_a_long_transaction_stops_no_turn(box, url, monkeypatch):
    await accounts(url)
    monkeypatch.setattr(postgres_tables, "LOCK_WAITS_MS", (200,))
    async with open_transaction(url, OWED):
        assert "holds a lock" in await accounts(url, "--drop", exit_code=1)
        await box.entity(Account, "a").bill(2)
    async with open_transaction(url, "SELECT FROM parti_entity"):  # as an export or a dump
        await accounts(url, "--replace")
        await execute(url, "SET lock_timeout = '5s'; DROP TABLE accounts")
        await box.entity(Account, "a").bill(3)
    assert "does not exist" in await accounts(url, "--drop")
    assert await triggers(url) == []


@on_both
@pytest.mark.parametrize("name", ["x\"'); --$$\\{0}%s? é", "new", "f", "Order", "excluded"])
async def test_names_and_keys_stay_text(url, store, name):
    await save(store, {name: {name: name}, "b": {name: ""}, "c": {name: ""}}, name)
    for _ in range(2):
        await command("table", url, name, name, f"{name}:text")
    await save(store, {"b": {name: name}, "c": None}, name)
    rows = await select(url, f"SELECT key, {quoted(name)} FROM {quoted(name)}")
    assert dict(rows) == {name: name, "b": name}
    assert "is dropped" in await command("table", url, name, name, "--drop")


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("K t a=b,:text", "empty field"),
        ("K t a:int", "'a:int'"),
        ("K t a:text,b:text", "spaces"),
        ("K t Key:text", "other_name=Key:text"),
        ("K t a:text A:bool", "'A'"),
        (f"K t {'é' * 32}:text", "63 bytes"),
        ("K parti_entity a:text --replace", "reserved"),
        ("K shop.t a:text", "schema"),
        ("K a:text b:text", "name comes before"),
        ("k t a:text", "write K"),
    ],
)
async def test_a_wrong_definition_is_refused(url, store, arguments, words):
    await save(store, {"a": {"a": 1}})
    assert words in await command("table", url, *arguments.split(), exit_code=1)


@on_postgres
async def test_a_restricted_worker_keeps_a_table_that_was_made_through_a_pooler(url, postgres):
    schema = url.rpartition("=")[2]
    restricted = url.replace("parti@", f"{schema}@")
    await accounts(url, "--drop")  # creates parti's own tables
    await execute(
        url,
        f"""CREATE ROLE {schema} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {schema};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {schema}""",
    )
    assert "role that owns" in await accounts(restricted, exit_code=1)
    async with Sandbox(Account, store=restricted) as box:
        await box.entity(Account, "a").bill(1)
        with through_pgbouncer(url) as pooled:
            await accounts(pooled)
            await box.entity(Account, "b").bill(2)
            assert len((await command("export", pooled, "Account", "--logs")).splitlines()) == 2
    assert await select(url, OWED) == [("a", 1), ("b", 2)]
