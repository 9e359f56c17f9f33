"""Every command that reads saved data reports several versions, and an export can convert them."""

from __future__ import annotations

import asyncio
import json
from datetime import date

import pytest
from click.testing import CliRunner

import parti
from parti.entities.__main__ import main
from parti.entities._export import export_kind
from parti.entities._model.kinds import kind_for
from parti.entities._model.wire import pack
from parti.entities.stores import QueryTable
from parti.entities.stores._scan import open_scan
from parti.entities.testing import Sandbox
from tests.parti.entities.database import fleet, fleet_v1
from tests.parti.entities.database.fleet import MILE
from tests.parti.entities.database.fleet_worker import drive
from tests.parti.entities.databases import on_both
from tests.parti.entities.table_helpers import command, printed, save
from tests.parti.entities.tapped import select
from tests.parti_host.inspection_helpers import run
from tests.released import renaming
from tests.released.programs import released

pytestmark = pytest.mark.usefixtures("as_command")
on_sqlite = pytest.mark.parametrize("url", ["sqlite"], indirect=True)
CONVERT = "`parti entities convert Vehicle`"
TABLE = ("Vehicle", "vehicles", "depot:text", "odometer:number")
RENAMED = ("Vehicle", "vehicles", "depot=site,depot:text", "odometer:number")


@pytest.mark.slow
@on_both
async def test_each_reader_names_the_way_to_one_version_until_it_is_taken(url):
    readers = [
        ("check", fleet.__name__, url),
        ("table", url, *TABLE, "--replace"),
        ("export", url, "Vehicle"),
    ]
    async with Sandbox(fleet_v1.Vehicle, store=url) as box:
        for key in "abc":
            await box.entity(fleet_v1.Vehicle, key).drive(1)
        for reader in readers:
            assert CONVERT not in await printed(*reader)
        before = await printed(*readers[0])
        assert "table: the query table vehicles shows Vehicle.depot" in before
        assert "mixed: Vehicle is saved as version 1 (3 rows)" in before
        assert "Vehicle.odometer, which" not in before

        with pytest.raises(TypeError, match=r"`depot` of Vehicle.*table STORE Vehicle vehicles"):
            await box.restart(fleet.Vehicle)
        readers[1] = ("table", url, *RENAMED, "--replace")
        assert "depot: 3 set" in await printed(*readers[1])
        assert "table:" not in await printed(*readers[0])
        await box.restart(fleet.Vehicle)
        await box.entity(fleet.Vehicle, "a").drive(1)
        assert await select(url, "SELECT depot FROM vehicles") == [("north",)] * 3
        assert "is unchanged" in await printed(*readers[1][:-1])
        for reader in readers:
            assert "versions 1 (2 rows) and 2 (1 row)" in (text := await printed(*reader))
            assert CONVERT in text
        assert CONVERT in (await run(box, "show", "Vehicle", "b")).stderr

        assert (await run(box, "convert", "Vehicle")).exit_code == 0
        for reader in readers:
            assert CONVERT not in await printed(*reader)
        assert CONVERT not in (await run(box, "show", "Vehicle", "b")).stderr
        assert await select(url, "SELECT sum(odometer) FROM vehicles") == [(3 * MILE + 1,)]

        assert "entries of logs mix versions 1 (3 rows)" in await printed(*readers[2], "--logs")
        assert "versions 1, 2" in (await run(box, "log", "Vehicle", "a", "trips")).stderr
        assert (await run(box, "log", "Vehicle", "b", "trips")).stderr == ""


@pytest.mark.slow
@on_sqlite
async def test_a_rollback_starts_although_a_table_shows_the_added_field(url):
    assert await renaming.starts(url, "a", "a")
    assert await renaming.starts(url, "ab", "b")
    await command("table", url, "Account", "accounts", "b:number")
    with pytest.raises(TypeError, match="query table accounts"):
        await renaming.starts(url, "", "")
    assert await renaming.starts(url, "a", "a")
    assert await select(url, "SELECT b FROM accounts") == [(1,)]


@on_both
@pytest.mark.process
@pytest.mark.external
async def test_a_worker_of_the_last_release_keeps_a_column_with_two_fields(url):
    await command("table", url, *RENAMED)
    program = released().with_sdk(f"{fleet.__name__}_worker", url, "1", "a", "b")
    assert await (await asyncio.create_subprocess_exec(*program)).wait() == 0
    await drive(url, 2, "a")
    rows = await select(url, "SELECT version, depot FROM vehicles ORDER BY key")
    assert rows == [(2, "north"), (1, "north")]


@on_both
async def test_query_tables_are_found_whatever_their_names(url, store):
    names = ["x\"'); --$$\\{0}%s? é", "a', E'b", "]", "\\\\''"]
    await store.keys("K")
    for name in names:
        await command("table", url, name, name, f"{name}:text", "other=m,n:date", "o:bool")
    scan = await open_scan(url)
    expected = sorted(QueryTable(x, x, [(x,), ("m", "n"), ("o",)]) for x in names)
    assert await scan.query_tables() == await store.query_tables() == expected
    await scan.aclose()


@on_both
async def test_an_export_with_the_module_has_one_version_and_writes_nothing(url):
    async with Sandbox(fleet_v1.Vehicle, store=url) as box:
        for key in "ab":
            await box.entity(fleet_v1.Vehicle, key).drive(2)
        await box.restart(fleet.Vehicle)
        await box.entity(fleet.Vehicle, "b").drive(5)
    saved = await command("export", url, "Vehicle", "--logs")
    arguments = ("export", url, "Vehicle", "--logs", "--module")
    assert "Warning" not in await printed(*arguments, fleet.__name__)
    assert [*map(json.loads, (await command(*arguments, fleet.__name__)).splitlines())] == [
        {
            "key": key,
            "version": 2,
            "state": {"site": "north", "odometer": sum(trips), "due": "2030-01-31"},
            "logs": {
                "trips": [{"position": n, "version": 2, "value": x} for n, x in enumerate(trips)]
            },
        }
        for key, trips in (("a", [2 * MILE]), ("b", [2 * MILE, 5]))
    ]
    assert await command("export", url, "Vehicle", "--logs") == saved
    error = await command(*arguments, fleet_v1.__name__, exit_code=1)
    assert "'b' cannot be read" in error
    assert "saved as version 2" in error


@on_sqlite
async def test_an_export_stops_at_a_conversion_that_fails(url, store):
    await save(store, {"a": {"odometer": 1}, "b": {"odometer": -1}}, "Vehicle")
    arguments = ["export", url, "Vehicle", "--module", fleet.__name__]
    result = await asyncio.to_thread(CliRunner().invoke, main, arguments)
    assert (result.exit_code, json.loads(result.stdout)["key"]) == (1, "a")
    assert "'b' cannot be read" in result.stderr
    assert "ArithmeticError: -1 miles" in result.stderr
    assert "only Vehicle" in await command("export", url, "K", *arguments[3:], exit_code=1)


class Room(parti.Entity):
    version = 2
    opened: date = date(2030, 1, 31)
    posts: parti.Log[str]

    @classmethod
    def upgrade(cls, raw, version):
        return raw

    @classmethod
    def upgrade_entry(cls, field, raw, version):
        return raw.upper()


@on_sqlite
async def test_an_export_with_classes_shows_defaults_and_a_list_that_became_a_log(url, store):
    await save(store, {"a": pack({"posts": ["x", "y"]})}, "Room")
    parts = []
    await export_kind(url, "Room", parts.append, pytest.fail, logs=True, current=kind_for(Room))
    posts = [{"position": n, "version": 2, "value": x} for n, x in enumerate("XY")]
    line = {"key": "a", "version": 2, "state": {"opened": "2030-01-31"}, "logs": {"posts": posts}}
    assert json.loads(b"".join(parts)) == line


@on_both
@pytest.mark.process
@pytest.mark.external
async def test_the_tables_and_the_programs_of_the_last_release_work_beside_those_of_today(url):
    async def old(module, *arguments):
        program = released().with_sdk(module, *arguments)
        assert await (await asyncio.create_subprocess_exec(*program)).wait() == 0

    worker, query = f"{fleet.__name__}_worker", "SELECT key, version, odometer FROM vehicles"
    await old(worker, url, "1", "a", "b", "c")
    await old("parti.entities", "table", url, *TABLE, "due:time")
    await old(worker, url, "2", "a")
    assert "vehicles shows Vehicle.depot" in await printed("check", fleet.__name__, url)

    await drive(url, 2, "b")
    assert sorted(await select(url, query)) == [("a", 2, MILE + 1), ("b", 2, MILE + 1), ("c", 1, 1)]
    async with Sandbox(fleet.Vehicle, store=url) as box:
        assert "1 converted, 2 unchanged" in (await run(box, "convert", "Vehicle")).stdout
    await command("table", url, "Vehicle", "dates", "due:date")

    await old(worker, url, "2", "c")
    assert sorted(await select(url, query)) == [(key, 2, MILE + 1) for key in "abc"]
    assert "will not have" not in await printed("table", url, *TABLE, "due:time", "--replace")
    await old("parti.entities", "table", url, *TABLE, "--replace")
    await old("parti.entities", "check", fleet.__name__, url)
    await drive(url, 2, "c")
    assert max(await select(url, query)) == ("c", 2, MILE + 2)
    assert {str(x) for (x,) in await select(url, "SELECT due FROM dates")} == {"2030-01-31"}
