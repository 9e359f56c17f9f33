"""Every way to delete an entity removes its entries in the time that the manual gives."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.logs import ENTRY_KIND
from parti.entities._runtime.releases import Releases
from parti.entities.testing import Sandbox
from parti_cli.main import root
from tests.manual.pages import DOCS, written
from tests.parti.entities.database import journal_v1
from tests.parti.entities.database.journal_v1 import Journal, numbered
from tests.parti.entities.databases import on_both
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import execute, select
from tests.parti_host.inspection_helpers import rows, run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("as_command")]
WITHIN_S = 60
SAVED = "SELECT count(*) FROM parti_entity WHERE kind LIKE '~Journal.%'"


class Other(parti.Entity):
    pass


class Successor(parti.Entity, name="Journal"):
    """A later version, which no longer declares the maps."""

    version = 2
    title: str = ""

    async def end(self, how: str) -> None:
        getattr(self, how)()


class Unreadable(Successor, name="Journal"):
    @classmethod
    def upgrade(cls, raw, version):
        raise ArithmeticError


def in_turn(how):
    return lambda box: box.entity(Journal, "a").end(how, {})


def by_command(*options, served=Journal):
    async def delete(box):
        box._options["retired"] = ["Journal"] * (served is Other)
        await box.restart(served)
        result = await run(box, "delete", "Journal", "a", *options)
        assert result.exit_code == 0, result.output

    return delete


def by_successor(how):
    async def delete(box):
        await box.restart(Successor)
        await box.entity(Successor, "a").end(how)

    return delete


async def twice(box):
    """The second erasure must not cancel the deletion that the first has begun."""
    await box.entity(Journal, "a").end("clear", numbered(2))
    await box.entity(Journal, "a").end("erase_entity", numbered(1))
    await by_command("--erase")(box)


WAYS = {
    **{x: in_turn(x) for x in ("clear", "delete_state", "erase_entity", "tell", "reminder")},
    "delete": by_command(),
    "delete --erase": by_command("--erase"),
    "delete of a kind without a class": by_command(served=Other),
    "delete --erase of a kind without a class": by_command("--erase", served=Other),
    "delete of an unreadable entity": by_command(served=Unreadable),
    "delete_state of a version without the maps": by_successor("delete_state"),
    "erase_entity of a version without the maps": by_successor("erase_entity"),
    "several erasures": twice,
}


@pytest.fixture
async def box(url, monkeypatch):
    """The entity `a` needs three commits to delete, and `ab` must keep its entries."""
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    monkeypatch.setattr(limits, "DELETED_ENTRIES_PER_COMMIT", 2)
    async with Sandbox(Journal, store=url) as sandbox:
        await sandbox.entity(Journal, "a").put(numbered(5))
        await sandbox.entity(Journal, "ab").put(numbered(1))
        yield sandbox


@on_both
@pytest.mark.parametrize("way", WAYS)
async def test_no_entry_is_left_after_the_time_in_the_manual(box, url, way, monkeypatch):
    # A table stops a release without its map, unless it was created after that release's start.
    monkeypatch.setattr(Releases, "_blanked_columns", AsyncMock(return_value=[]))
    await command("table", url, "Journal.lines", "lines", "amount:number")
    await WAYS[way](box)
    await box.run_for(0)
    await box.move("a")
    await box.run_for(WITHIN_S)
    assert await select(url, "SELECT key, entry FROM lines") == [("ab", "0000")]
    assert await select(url, SAVED) == [(2,)]  # the line and the total of `ab`
    assert await select(url, "SELECT name FROM parti_due") == []


def test_the_manual_gives_that_time():
    lines = written(DOCS / "reference/entity-data.md").splitlines()
    (row,) = (x for x in lines if x.startswith("| The entries of its logs and maps"))
    assert f"After {WITHIN_S} seconds" in row


@on_both
async def test_a_reset_removes_all_entries_and_does_not_count_them(box, url):
    await command("table", url, "Journal.lines", "lines", "amount:number")
    await box.worker.stop()
    result = await asyncio.to_thread(CliRunner().invoke, root, ["entities", "reset", url, "-y"])
    assert result.exit_code == 0, result.output
    assert "entities: 2," in result.output
    assert await select(url, SAVED) == await select(url, "SELECT count(*) FROM lines") == [(0,)]


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_no_command_takes_entries_for_entities_or_cancels_their_deletion(box, url, caplog):
    await box.entity(Journal, "a").end("erase_entity", {})
    await box.restart()
    ((name,),) = await select(url, "SELECT name FROM parti_due WHERE kind = '~Journal.lines'")
    assert [x["kind"] for x in await rows(box, "list")] == ["Journal"]
    assert await rows(box, "list", "Journal") == [{"key": "ab"}]
    for kind in ("~Journal.lines", ENTRY_KIND):
        for arguments in (["list"], ["delete", "a", "--erase"], ["cancel-reminder", "a", name]):
            result = await run(box, arguments[0], kind, *arguments[1:])
            assert (result.exit_code, f"no kind {kind!r}" in result.stderr) == (1, True)
    await box.run_for(WITHIN_S)
    assert await select(url, SAVED) == [(2,)]
    assert not [x for x in caplog.messages if "~Journal" in x and "repair" not in x]


@on_both
async def test_a_check_finds_the_entries_that_plain_sql_has_orphaned(box, url):
    check = ("check", journal_v1.__name__, url)
    await command("table", url, "Journal.lines", "lines", "amount:number")
    await box.entity(Journal, "ab").end("clear", numbered(3))  # whose old rows wait for deletion
    assert (
        await command(*check) == "read entities: 2, entries: 11, reminders and tells: 2; 0 failed\n"
    )
    await execute(url, "DELETE FROM parti_entity WHERE kind = 'Journal' AND key = 'a'")
    *found, _ = (await command(*check)).splitlines()
    assert [x.split()[:4] for x in found] == [
        ["orphaned:", "entries", "of", f"Journal.{name}"] for name in ("lines", "totals")
    ]
    for line in found:
        await execute(url, line.partition("run: ")[2].removesuffix(" (Journal 'a')"))
    assert "orphaned" not in await command(*check)
    await box.run_for(WITHIN_S)
    assert await select(url, "SELECT key FROM lines") == [("ab",)] * 3
