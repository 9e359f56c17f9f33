"""`show`, `map`, `export`, `check` and `convert` read the entries of maps."""

import asyncio
import json
from datetime import datetime
from zoneinfo import ZoneInfo

import msgspec
import pytest

import parti
from parti.entities._checks.scanned_maps import ScannedMap
from parti.entities._export import export_kind
from parti.entities._model.kinds import kind_for
from parti.entities._runtime.maintenance import conversion
from parti.entities.stores._map_rows import map_of
from parti.entities.stores._scan import open_scan
from parti.entities.testing import Sandbox
from tests.parti.entities.database import journal
from tests.parti.entities.database.journal_v1 import Journal, Line, numbered
from tests.parti.entities.databases import on_both
from tests.parti.entities.table_helpers import command, printed, save
from tests.parti.entities.tapped import execute, select
from tests.parti_host.inspection_helpers import rows, run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("as_command")]
on_sqlite = pytest.mark.parametrize("url", ["sqlite"], indirect=True)
CONVERT = "`parti entities convert Journal`"
VERSIONS = "SELECT DISTINCT version FROM parti_entity WHERE kind LIKE '~Journal.%'"


@pytest.fixture
async def box(url):
    async with Sandbox(Journal, store=url) as sandbox:
        yield sandbox


@on_both
async def test_show_counts_the_entries_and_map_lists_them_in_pages(box):
    await box.entity(Journal, "a").put(numbered(205))
    await box.entity(Journal, "a").remove("0001")
    await box.entity(Journal, "ab").put({"other": Line(1)})
    shown = json.loads((await run(box, "show", "Journal", "a", "-o", "json")).stdout)
    assert shown["maps"] == {"lines": {"count": 204}, "totals": {"count": 1}}
    assert shown["logs"] == {"history": {"first": 0, "end": 1}}
    assert "map lines: count 204" in (await run(box, "show", "Journal", "a")).stderr

    async def keys(*options):
        return [int(x["key"]) for x in await rows(box, "map", "Journal", "a", "lines", *options)]

    assert await keys() == [0, *range(2, 205)]
    assert await keys("--prefix", "01") == [*range(100, 200)]
    assert await keys("--prefix", "01", "--after", "0150", "--limit", "2") == [151, 152]
    assert (await run(box, "map", "Journal", "a", "totals")).stdout == '"count" 205\n'
    for arguments, cause in (
        (("map", "a", "history"), "is a log"),
        (("log", "a", "lines"), "is a map"),
        (("map", "a", "title"), "as a field"),
        (("map", "a", "Lines"), "only in"),
        (("map", "nobody", "lines"), "no entries"),
        (("map", "a", "lines", "--prefix", "x" * 600), "512 bytes"),
    ):
        result = await run(box, arguments[0], "Journal", *arguments[1:])
        assert (result.exit_code, cause in result.stderr) == (1, True), result.stderr


@on_both
async def test_an_export_has_the_current_entries_and_converts_them_on_request(box, url):
    await box.entity(Journal, "b").put({"cleared": Line(9)})
    await box.entity(Journal, "b").end("clear", {"é": Line(1), "z": Line(2)})
    await box.entity(Journal, "aa").put(numbered(205))
    await box.restart(journal.Journal)
    await box.entity(journal.Journal, "b").add("z", 5)

    async def exported(*options):
        return [*map(json.loads, (await command("export", url, "Journal", *options)).splitlines())]

    assert [[*x] for x in await exported()] == [["key", "version", "state"]] * 2
    assert [[*x["logs"]] for x in await exported("--logs")] == [["history"]] * 2
    large, small = await exported("--maps", "--logs")
    assert [x["key"] for x in large["maps"]["lines"]] == [*numbered(205)]
    assert small["maps"] == {
        "lines": [
            {"key": "z", "version": 2, "value": {"cents": 205, "note": "", "at": None}},
            {"key": "é", "version": 1, "value": {"amount": 1, "note": "", "at": None}},
        ]
    }
    assert "entries of maps mix" in await printed("export", url, "Journal", "--maps")
    _, small = await exported("--maps", "--module", journal.__name__)
    assert [(x["version"], x["value"]["cents"]) for x in small["maps"]["lines"]] == [
        (2, 205),
        (2, 100),
    ]
    await execute(url, "DELETE FROM parti_entity WHERE kind = '~Journal.lines' AND key LIKE '%z'")
    assert "1 entries instead of 2" in await command(
        "export", url, "Journal", "--maps", exit_code=1
    )


class Prices(parti.Entity):
    prices: parti.Map[str, int]


@on_sqlite
async def test_a_dict_that_became_a_map_is_exported_and_checked_as_one(url, store):
    await save(store, {"a": {"prices": {"y": 1, "x": 2}}}, "Prices")
    parts = []
    await export_kind(url, "Prices", parts.append, pytest.fail, maps=True, current=kind_for(Prices))
    entries = [{"key": key, "version": 1, "value": x} for key, x in (("x", 2), ("y", 1))]
    assert json.loads(b"".join(parts))["maps"] == {"prices": entries}
    await save(store, {"b": {"prices": {"z": "free"}}}, "Prices")
    result = await printed("check", __name__, url, exit_code=1)
    assert "changes: Prices.prices becomes a map" in result
    assert "Prices 'b', item 'z'" in result


@on_both
async def test_a_check_converts_each_entry_and_names_the_tables_that_it_affects(box, url):
    await box.entity(Journal, "a").put(numbered(3) | {"debt": Line(-1)})
    await command("table", url, "Journal.lines", "lines", "amount:number", "note:text")
    found = (await printed("check", journal.__name__, url, exit_code=1)).splitlines()
    assert any("-1 euros" in x and "Journal 'a', entry 'debt'" in x for x in found)
    (table,) = (x for x in found if x.startswith("table:"))
    assert "lines shows Journal.lines.amount" in table
    assert any(x.startswith("mixed: Journal.lines is saved as version 1 (4 rows)") for x in found)
    assert not [x for x in found if x.startswith(("not read", "orphaned"))]


@on_sqlite
@pytest.mark.parametrize(
    ("version", "fields", "finding", "exit_code"),
    [
        (1, {"note": "", "tax": 1}, "not read: `tax` in Journal.lines", 0),
        (1, {}, "Line.note in Journal.lines gains its default", 0),
        (1, {"note": 1}, "does not fit Journal.lines", 1),
        (2, {"note": ""}, "an entry of Journal.lines was saved as version 2", 1),
    ],
)
async def test_a_check_finds_odd_entries_among_current_ones(
    box, url, store, version, fields, finding, exit_code
):
    await box.entity(Journal, "a").put(numbered(150))
    data = msgspec.msgpack.encode({"lines": {"amount": 1, **fields, "at": None}}).hex()
    for key in (await store.keys("~Journal.lines"))[10::130]:  # in a full batch and in the last
        changes = f"version = {version}, data = x'{data}'"
        await execute(url, f"UPDATE parti_entity SET {changes} WHERE key = '{key}'")
    result = await printed("check", Journal.__module__, url, exit_code=exit_code)
    (found,) = (line for line in result.splitlines() if finding in line)
    assert "(2 " in found
    assert f"Journal 'a', entry {[*numbered(150)][10]!r}" in found


@on_sqlite
async def test_a_check_takes_no_rows_for_orphans_that_are_deleted_while_it_runs(box, url):
    await box.entity(Journal, "a").put(numbered(2))
    await box.entity(Journal, "a").end("clear", {})
    scan = await open_scan(url)
    has_due = scan.has_due

    async def late(*name):
        await box.run_for(60)
        return await has_due(*name)

    scan.has_due, kind = late, "~Journal.lines"
    assert [x async for x in ScannedMap(scan, kind, map_of(kind)).rows()] == []
    await scan.aclose()


@on_both
async def test_a_conversion_rewrites_a_page_per_commit_while_turns_run(box, url, monkeypatch):
    monkeypatch.setattr(conversion, "PAGE_ENTRIES", 5)
    at = datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    await box.entity(Journal, "a").put(numbered(19) | {"zoned": Line(0, at=at)})
    await box.entity(Journal, "stateless").end("delete_state", numbered(2))
    await box.entity(Journal, "b").put(numbered(1))
    await command("table", url, "Journal.lines", "lines", "cents=cents,amount:number")
    await box.restart(journal.Journal)
    assert "3 converted" in (await run(box, "convert", "Journal")).stdout
    assert box.worker.entity_counts.commits >= 5
    assert await select(url, VERSIONS) == [(2,)]
    assert await select(url, "SELECT sum(cents) FROM lines") == [(100 * (sum(range(19)) + 1),)]
    assert (await box.entity(journal.Journal, "a").line("zoned")).at.tzinfo == at.tzinfo
    assert json.loads((await run(box, "show", "Journal", "stateless")).stdout) == {}
    assert "0 converted, 3 unchanged" in (await run(box, "convert", "Journal")).stdout
    assert CONVERT not in await printed("check", journal.__name__, url)


@on_sqlite
async def test_a_conversion_loses_no_concurrent_turn(box, url, monkeypatch):
    monkeypatch.setattr(conversion, "PAGE_ENTRIES", 2)
    await box.entity(Journal, "a").put(numbered(20))
    await box.restart(journal.Journal)
    entity, rounds = box.entity(journal.Journal, "a"), 0
    converting = asyncio.create_task(run(box, "convert", "Journal"))
    while not converting.done():
        await asyncio.gather(*(entity.add(key, 1) for key in ("0003", "0019")))
        rounds += 1
    assert (await converting).exit_code == 0
    saved = {x["key"]: x["value"]["cents"] for x in await rows(box, "map", "Journal", "a", "lines")}
    assert saved == {x: 100 * int(x) + rounds * (x in ("0003", "0019")) for x in numbered(20)}


@on_sqlite
async def test_an_entry_that_cannot_be_converted_is_named_and_changes_nothing(box, url):
    await box.entity(Journal, "a").put({"fine": Line(1), "debt": Line(-1)})
    await box.restart(journal.Journal)
    result = await run(box, "convert", "Journal")
    assert (result.exit_code, "entry 'debt' of Journal.lines" in result.stderr) == (1, True)
    assert await select(url, VERSIONS) == [(1,)]
