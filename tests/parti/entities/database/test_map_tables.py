"""Query tables show the entries of a map, also while it is cleared, and guard their fields."""

import asyncio
import random
from dataclasses import dataclass
from datetime import datetime
from zoneinfo import ZoneInfo

import asyncpg
import pytest

import parti
from parti.entities._model.maps import new_header, place_of
from parti.entities._model.saved_fields import json_entry
from parti.entities._model.wire import pack, to_json
from parti.entities._runtime.logs import Row
from parti.entities._tables import manage
from parti.entities._tables import postgres as postgres_tables
from parti.entities._tables import sqlite as sqlite_tables
from parti.entities._tables.definition import define
from parti.entities.stores import Fence, Saved, Write
from parti.entities.testing import Sandbox
from tests.parti.entities.database import journal
from tests.parti.entities.database.journal_v1 import Journal, Line, numbered
from tests.parti.entities.databases import on_both, on_postgres
from tests.parti.entities.table_helpers import command, save
from tests.parti.entities.tapped import execute, select
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until

pytestmark = pytest.mark.slow
LINES = "SELECT key, entry, amount FROM lines ORDER BY key, entry"


@pytest.fixture
async def box(url):
    async with Sandbox(Journal, store=url) as sandbox:
        yield sandbox


def lines(url, *more, exit_code=0):
    arguments = ("table", url, "Journal.lines", "lines", "amount:number", *more)
    return command(*arguments, exit_code=exit_code)


@on_both
async def test_a_query_sees_each_entry_of_an_answered_turn(box, url):
    odd, at = "é😀'0" * 9, datetime(2030, 1, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    await box.entity(Journal, odd).put({odd: Line(1, at=at), "b": Line(2)})
    printed = await lines(url, "at:time", "absent:text")
    assert "Entries copied: 2" in printed
    assert "at: 1 set, 1 null" in printed
    assert "absent: 0 set, 0 null, 2 absent" in printed
    await command("table", url, "Journal.totals", "totals", "count=value:number")
    await box.entity(Journal, "a").put({"b": Line(3), odd: Line(4, at=at)})
    await box.entity(Journal, odd).put({"b": Line(5)})
    await box.entity(Journal, odd).remove(odd)
    expected = [("a", "b", 3), ("a", odd, 4), (odd, "b", 5)]
    assert await select(url, LINES) == expected
    assert await select(url, "SELECT entry FROM lines WHERE at < '2030-01-02'") == [(odd,)]
    assert await select(url, "SELECT key, count FROM totals ORDER BY 1") == [("a", 2), (odd, 2)]

    await execute(url, "UPDATE lines SET amount = 0; CREATE INDEX by_amount ON lines (amount)")
    await lines(url, "at:time", "absent:text")  # which refreshes the rows in place
    assert await select(url, LINES) == expected
    notes = []
    table = define(
        "~Journal.lines", "lines", ["amount:number", "at:time", "absent:text", "note:text"]
    )
    await manage.create_table(url, table, notes.append, replace=True)
    assert [x for x in notes if x.startswith("  ") and "by_amount" not in x] == []
    assert await select(url, LINES) == expected
    assert "is dropped" in await command("table", url, "Journal.lines", "lines", "--drop")
    await box.entity(Journal, "a").remove("b")


@on_both
async def test_both_encodings_and_all_forms_of_values_give_the_same_columns(url, store):
    """The map's name is long enough for another header in MessagePack, and needs escapes."""
    name, expected = 'é":{' * 10, []
    header, rows = new_header(name, 1), {}
    (kind, prefix), wide = place_of(("K", "k"), header), {str(n): n for n in range(20)}
    for number, (value, columns) in enumerate(
        [
            ({"n": 1, "value": 2}, (1, 2)),
            (wide | {"n": 3}, (3, None)),
            (4, (None, 4)),
            ("5", (None, 5)),
            *((x, (None, None)) for x in ({}, [6], None, "", {"inner": {"n": 7}})),
        ]
    ):
        json = json_entry(name, to_json(value))
        for entry, data in ((f"{number} json", json), (f"{number} packed", pack({name: value}))):
            rows[kind, prefix + entry] = Saved(1, data)
            expected.append((entry, *columns))
    for damaged in (b"{", b"\x81", b"text"):
        rows[kind, f"{prefix}damaged {damaged.hex()}"] = Saved(1, damaged)
        expected.append((f"damaged {damaged.hex()}", None, None))
    await store.take("c", [fence := Fence(1, 0, 1, 0)])
    assert await store.commit([Write(fence, {("K", "k"): Row(None, {name: header}).encoded()})])
    await command("table", url, f"K.{name}", "early", "n:number", "value:number")
    assert await store.commit([Write(fence._replace(token=1), rows)])
    await command("table", url, f"K.{name}", "late", "n:number", "value:number")
    for table in ("early", "late"):
        assert sorted(await select(url, f"SELECT entry, n, value FROM {table}")) == sorted(expected)


@on_both
@pytest.mark.parametrize("created", ["before", "between"])
async def test_the_late_deletion_of_a_cleared_map_spares_new_entries(box, url, created):
    """Generations are random, so with many entities, some sort before their predecessors."""
    journals = [box.entity(Journal, key) for key in "abcdefghijkl"]
    if created == "before":
        await lines(url)
    for one in journals:  # these two turns often share a commit
        await asyncio.gather(
            one.put({"x": Line(1), "y": Line(1)}), one.end("clear", {"x": Line(2)})
        )
    await lines(url)
    assert await select(url, "SELECT amount FROM lines WHERE entry = 'x'") == [(2,)] * 12
    await box.run_for(60)
    assert await select(url, LINES) == [(key, "x", 2) for key in "abcdefghijkl"]


@on_both
async def test_the_current_generation_wins_in_any_order_of_a_commit(url, store):
    await save(store, {"other": {}})
    await command("table", url, "K.m", "entries", "value:number")
    old, new = (new_header("m", 1)._replace(id=f"{x * 16}.m") for x in "ba")
    rows = {("K", "k"): Row(None, {"m": new}).encoded()}
    for header, value in ((new, 2), (old, 1)):
        kind, prefix = place_of(("K", "k"), header)
        rows[kind, f"{prefix}x"] = Saved(1, pack({"m": value}))
    await store.take("c", [fence := Fence(1, 0, 2, 10)])
    assert await store.commit([Write(fence, rows)])
    assert await select(url, "SELECT value FROM entries") == [(2,)]


@on_postgres
async def test_a_refresh_keeps_a_generation_that_is_newer_than_its_snapshot(
    box, url, postgres, monkeypatch
):
    monkeypatch.setattr(postgres_tables, "LOCK_WAITS_MS", (60_000,))
    await box.entity(Journal, "a").put({"x": Line(1)})
    await lines(url)
    database, table = (
        await manage._open(url, print),
        define("~Journal.lines", "lines", ["amount:number"]),
    )
    link = await asyncpg.connect(url)
    await link.execute(
        "BEGIN; UPDATE lines SET (generation, amount) = ('newer', 2)"
    )  # as a turn would
    filling = asyncio.create_task(database.fill(table._replace(in_place=True), ""))
    await until(lambda: postgres.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
    await link.execute("COMMIT")
    await asyncio.gather(filling, link.close())
    await database.aclose()
    assert await select(url, LINES) == [("a", "x", 2)]


@on_both
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=5))
async def test_a_table_is_filled_and_replaced_while_maps_change(box, url, seed, monkeypatch):
    monkeypatch.setattr(postgres_tables, "LOCK_PAUSE_S", 0.01)
    chance, model = random.Random(seed), {key: numbered(200) for key in "abc"}
    assert sum(map(len, model.values())) > 2 * sqlite_tables.PAGE_ROWS
    for key, entries in model.items():
        await box.entity(Journal, key).put(entries)

    async def change(key):
        some = {f"{chance.randrange(220):04}": Line(chance.randrange(99)) for _ in range(30)}
        if chance.random() < 0.1:
            await box.entity(Journal, key).end(chance.choice(["clear", "erase_entity"]), some)
            model[key] = some
        else:
            await box.entity(Journal, key).put(some)
            model[key] |= some

    for columns in (["amount:number"], ["amount:number"], ["amount:number", "note:text"]):
        table = define("~Journal.lines", "lines", columns)
        filling = asyncio.create_task(manage.create_table(url, table, print, replace=columns[1:]))
        while not filling.done():
            await asyncio.gather(*map(change, model))
        await filling
        await box.run_for(60)
        expected = [(key, x, line.amount) for key in model for x, line in model[key].items()]
        assert await select(url, LINES) == sorted(expected), seed


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_a_dot_names_a_map_only_of_a_kind_that_the_database_knows(url, store):
    assert "start a worker" in await lines(url, exit_code=1)
    await save(store, {"a": {"amount": 1}}, "Journal.lines")
    assert "Entities copied: 1" in await lines(url)
    async with Sandbox(Journal, store=f"{url}2") as box:
        assert "Entries copied: 0" in await lines(f"{url}2")
        await box.entity(Journal, "a").put(numbered(1))
    for kind, column, remedy in (
        ("Journal.Lines", "a:text", "write Journal.lines"),
        ("journal.lines", "a:text", "only Journal"),
        ("Journal.lines", "entry:text", "other_name=entry"),
        ("Journal.lines", "generation:text", "other_name=generation"),
    ):
        assert remedy in await command("table", f"{url}2", kind, "other", column, exit_code=1)


@on_postgres
async def test_a_database_that_cannot_count_characters_is_refused(url, postgres):
    postgres.sql("CREATE DATABASE plain ENCODING 'SQL_ASCII' TEMPLATE template0")
    plain = f"{postgres.url.rpartition('/')[0]}/plain"
    with pytest.raises(ValueError, match="SQL_ASCII"):
        await manage.create_table(plain, define("~K.m", "entries", ["n:number"]), print)


@dataclass
class Bare:
    note: str = ""
    at: datetime | None = None


class WithoutAmounts(parti.Entity, name="Journal"):
    title: str = ""
    lines: parti.Map[str, Bare]
    totals: parti.Map[str, int]
    history: parti.Log[str]


class WithoutLines(parti.Entity, name="Journal"):
    version = 2
    title: str = ""
    totals: parti.Map[str, int]
    history: parti.Log[str]


@on_both
async def test_a_release_that_would_blank_a_column_of_entries_does_not_start(box, url):
    await box.entity(Journal, "a").put({"x": Line(1)})
    await lines(url, "note:text")
    for cls in (WithoutAmounts, journal.Journal):
        with pytest.raises(
            TypeError, match=r"`amount` of Journal\.lines.*STORE Journal\.lines lines"
        ):
            await box.restart(cls)
    with pytest.raises(TypeError, match=r"drops the map Journal\.lines.*lines --drop"):
        await box.restart(WithoutLines)
    await command("table", url, "Journal.lines", "lines", "amount=cents,amount:number", "--replace")
    await box.restart(journal.Journal)
    await box.entity(journal.Journal, "a").add("y", 7)
    assert await select(url, LINES) == [("a", "x", 1), ("a", "y", 7)]


@dataclass
class Renamed:
    amount: int
    remark: str = ""
    at: datetime | None = None


class WithRemarks(parti.Entity, name="Journal"):
    title: str = ""
    lines: parti.Map[str, Renamed]
    totals: parti.Map[str, int]
    history: parti.Log[str]


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_a_field_of_entries_may_be_renamed_only_while_none_has_a_value(box):
    await box.entity(Journal, "a").put(numbered(300) | {"last": Line(1, "precious")})
    with pytest.raises(TypeError, match=r"'a' has a value in `note`"):
        await box.restart(WithRemarks)
    await box.restart(Journal)
    await box.entity(Journal, "a").remove("last")
    await box.restart(WithRemarks)
