"""Entity databases that released versions wrote open whole."""

from datetime import timedelta

import pytest

import parti
from parti.entities._runtime.releases import RenamedError
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.kinds import Log
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import select
from tests.parti_host.conftest import app  # noqa: F401 - a fixture
from tests.parti_host.hosted import Hosted
from tests.released import erased
from tests.released.applications import run
from tests.released.archives import each_archive, unpack
from tests.released.chat import ENTRIES, Chat
from tests.released.journal import EXACT, Journal
from tests.released.library import OPEN_PAGE, TYPED, UNTYPED, Shelf
from tests.released.meters import ASSIGNED, MOVED, Meter
from tests.released.programs import released
from tests.released.shop import KEYS, LINE, NOW, Ledger, Order
from tests.released.tells import LETTERS, SENDERS, Box


@pytest.mark.slow_cases
@each_archive("entities")
async def test_states_receipts_reminders_and_tells_of_a_release_are_kept(url):
    async with Sandbox(Order, Ledger, store=url, now=NOW + timedelta(seconds=10)) as box:
        for key in KEYS:
            assert await box.entity(Order, key, call_id="first").add(LINE) == (1, LINE)
        for hours in (1, 23, 24):
            await box.advance(timedelta(hours=hours))
        await box.restart()
        for key in KEYS:
            assert await box.entity(Order, key).read() == ({0: LINE}, ["once", "daily", "daily"])
        assert await box.entity(Ledger, "all").read() == [LINE] * len(KEYS)


@pytest.mark.slow_cases
@each_archive("tells")
async def test_blocked_tells_keep_their_order_and_call_ids_hold(url):
    async with Sandbox(Box, store=url, now=NOW + timedelta(hours=1)) as box:
        for key in SENDERS:
            assert await box.entity(Box, key, call_id="first").send(LETTERS - 1) == LETTERS - 1
            with pytest.raises(parti.NotExecuted, match="other arguments"):
                await box.entity(Box, key, call_id="first").send(1)
            await box.entity(Box, key).send(1)
        await box.run_for(0)
        assert await box.entity(Box, "all").read() == {key: [0] for key in SENDERS}
        await box.run_for(7_200)
        assert await box.entity(Box, "all").read() == {x: [*range(LETTERS + 1)] for x in SENDERS}


@pytest.mark.slow_cases
@each_archive("erased")
async def test_an_interrupted_erasure_is_finished(url):
    assert len(await select(url, "SELECT 1 FROM parti_due")) > 1
    assert await erased.serve(url) == [99]
    assert await select(url, "SELECT 1 FROM parti_due") == []


@pytest.mark.external
@each_archive("erased")
async def test_the_last_release_runs_no_tell_of_an_interrupted_erasure(url):
    assert run(released(), erased.__name__, url, "serve") == "[]"
    assert await erased.serve(url) == [99, 99]


class RenamedBox(parti.Entity, name="Box"):
    posted: int = 0

    async def count(self) -> int:
        return self.posted


@pytest.mark.slow_cases
@each_archive("tells")
async def test_the_record_of_a_release_reveals_a_rename(url):
    with pytest.raises(RenamedError, match="`sent`"):
        async with Sandbox(RenamedBox, store=url, now=NOW) as box:
            await box.entity(RenamedBox, "a").count()


@pytest.mark.slow_cases
@each_archive("journal")
async def test_exact_and_json_state_of_a_release_are_kept(url, app):  # noqa: F811
    async with Sandbox(Journal, store=url, now=NOW) as box:
        assert await box.entity(Journal, "exact").described() == repr(EXACT)
        assert repr(await box.entity(Journal, "exact", call_id="first").write()) == repr(EXACT)
    async with Hosted(app, store=url, now=NOW) as box:
        assert await box.entity(Log, "json", call_id="first").add("é") == 1
        await box.advance(3_600)
        assert await box.entity(Log, "json").read() == ["é", "later"]
        await box.restart(Log)  # as a Python class
        assert await box.entity(Log, "json").add("again") == 3


@pytest.mark.slow_cases
@each_archive("logs")
async def test_logs_of_a_release_are_kept_and_can_grow(url):
    async with Sandbox(Chat, store=url, now=NOW) as box:
        for key in KEYS:
            assert await box.entity(Chat, key).read() == (1, ENTRIES[1:])
            assert await box.entity(Chat, key).add(LINE) == len(ENTRIES) + 1
        await box.restart()
        for key in KEYS:
            assert await box.entity(Chat, key).read() == (1, [*ENTRIES[1:], LINE])


@pytest.mark.slow_cases
@each_archive("maps")
async def test_maps_of_a_release_are_kept_and_its_cleared_ones_are_deleted(url):
    entries = MOVED | ASSIGNED
    async with Sandbox(Meter, store=url, now=NOW) as box:
        await box.run_for(60)
        for key in KEYS:
            assert await box.entity(Meter, key).read() == (entries, len(entries), {"new": 2})
        assert len(await box.worker._common.database.keys("~Meter.cleared")) == len(KEYS)


@pytest.mark.external
@each_archive("erased")
async def test_the_last_release_serves_and_checks_beside_the_query_table_of_a_map(url):
    await erased.serve(url)
    await command("table", url, "Inbox.later", "numbers", "value:number")
    assert run(released(), erased.__name__, url, "serve") == "[99, 99]"
    assert "0 failed" in run(released(), "parti.entities", "check", erased.__name__, url)


@pytest.mark.slow_cases
@each_archive("library")
async def test_values_of_the_standard_library_outlast_the_python_that_saved_them(url):
    row = repr((TYPED, UNTYPED))
    async with Sandbox(Shelf, store=url, now=NOW + timedelta(seconds=10)) as box:
        assert repr(await box.entity(Shelf, "a", call_id="first").put(TYPED, UNTYPED)) == row
        assert await box.entity(Shelf, "a").described() == [repr(OPEN_PAGE), row, row]
        await box.advance(3_600)
        await box.restart()
        assert await box.entity(Shelf, "a").described() == [repr(OPEN_PAGE), *[row] * 4]


@pytest.mark.slow_cases
@each_archive("library")
def test_shapes_outlast_the_python_that_recorded_them(archive, tmp_path):
    """`record` accepts only safe changes, such as the members that `HTTPStatus` has gained."""
    unpack(archive, tmp_path)
    check_shapes(tmp_path / "shapes.json", Shelf, record=True)
