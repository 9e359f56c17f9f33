"""Logs over protocol 2: bounds in request lines, reads over HTTP, and changes in answers."""

from __future__ import annotations

from asyncio import ensure_future, gather
from contextlib import aclosing

import pytest

import parti
from parti.entities import _limits as entity_limits
from tests.parti.entities import kinds
from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application, call
from tests.parti_host.hosted import Hosted
from tests.parti_host.stream_helpers import events
from tests.parti_host.with_log import fetch, read, use_log
from tests.support.waiting import until


class Log(parti.Entity):
    lines: parti.Log[object]

    async def add(self, line: object) -> None:
        self.lines.append(line)

    @parti.shared
    async def read(self) -> list[object]:
        return await self.lines.read(self.lines.first)


@pytest.fixture
def app(app: Application) -> Application:
    app.shared["follow"], app.modes["follow"] = read, "watch"
    return use_log(app)


async def change(app, **fields) -> int:
    return (await call(app.url, "Log.answer", "k", {"ok": 0, **fields})).status


async def lines(app) -> list:
    return (await call(app.url, "Log.read", "k")).body


@pytest.mark.parametrize("app", [1, 64], indirect=True)
async def test_appends_and_drops_keep_their_positions_across_a_move(box, app):
    values = ["é\n", None, {"a": [1.5]}, 2**63]
    assert await change(app, append={"lines": values}, drop_before={"lines": 1}) == 200
    await box.move("k")
    assert await lines(app) == values[1:]
    first, last = app.seen[0], app.seen[-1]
    assert (first["logs"], first["state"]) == ({"lines": {"first": 0, "end": 0}}, None)
    assert (last["logs"], last["state"]) == ({"lines": {"first": 1, "end": 4}}, {})


@pytest.mark.parametrize("deletion", [{"deleted": True}, {"deleted": True, "state": None}])
async def test_a_deletion_empties_the_log_before_the_turns_appends(box, app, store, deletion):
    await change(app, append={"lines": ["a", "b"]}, state={"n": 1})
    await change(app, append={"lines": ["c"]}, **deletion)
    assert await lines(app) == ["c"]
    assert (app.seen[-1]["logs"]["lines"]["end"], app.seen[-1]["state"]) == (1, {})
    await change(app, **deletion)
    await box.advance(3600)
    assert await store.keys("Log") == await store.keys("~entry") == []


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"append": {"other": [1]}}, "no log 'other'"),
        ({"drop_before": {"lines": 3}}, "ends at 2"),
        ({"state": {"lines": []}}, "name of a log"),
        ({"state": []}, "JSON object"),
        ({"append": {"lines": [0] * 70_000}}, "exceed"),
    ],
)
async def test_a_wrong_change_fails_the_turn_and_saves_nothing(box, app, fields, cause):
    await change(app, append={"lines": ["kept"]})
    wrong = {"ok": 0, "append": {"lines": ["lost"]}} | fields
    got = await call(app.url, "Log.answer", "k", wrong)
    assert (got.status, cause in got.body["message"]) == (502, True)
    assert await lines(app) == ["kept"]


async def test_an_error_or_a_shared_method_appends_nothing(box, app):
    answer = {"error": "No", "append": {"lines": [1]}}
    assert (await call(app.url, "Log.answer", "k", answer)).status == 422
    app.shared["read"] = app.turns["add"]
    assert "only a turn" in (await call(app.url, "Log.read", "k")).body["message"]
    assert app.seen[-1]["logs"]["lines"]["end"] == 0


async def test_an_append_to_a_kind_without_logs_is_never_acknowledged(box, app):
    app.more.clear()
    await change(app)
    assert await change(app, append={"lines": [1]}) == 502


async def test_a_turn_reads_during_a_move_and_its_token_expires_with_it(box, app):
    await change(app, append={"lines": ["a"]})
    turn = ensure_future(call(app.url, "Log.review", "k", "g"))
    await GATES["g"].reached.wait()
    move = ensure_future(box.move("k"))
    await until(lambda: len(box.worker.partitions) < box.sidecar.partitions)
    line = app.seen[-1]
    assert (await fetch(line, 0, 1)).body == {"entries": [{"version": 1, "value": "a"}]}
    assert (await fetch({"read": line["read"] + "0"}, 0, 1)).status == 403
    GATES["g"].open.set()
    assert (await turn).body == ["a"]
    await move
    assert (await fetch(line, 0, 1)).status == 403


async def test_a_read_outside_the_bounds_or_limits_names_its_cause(box, app, monkeypatch):
    await change(app, append={"lines": ["a", "b", "c"]}, drop_before={"lines": 1})
    reading = ensure_future(call(app.url, "Log.read", "k", "g"))
    await GATES["g"].reached.wait()
    line = app.seen[-1]
    for wrong in ((0, 1), (2, 2), (-1, 1), (1, "all"), (1, 1, "other")):
        assert (await fetch(line, *wrong)).status == 400, wrong
    assert (await fetch(line, 3, 0)).body == {"entries": []}
    with monkeypatch.context() as patch:
        patch.setattr(entity_limits, "LOG_READ_BYTES_MAX", 10)
        assert (await fetch(line, 1, 1)).status == 413
    await change(app, drop_before={"lines": 3})
    await box.advance(3600)
    GATES["g"].open.set()
    assert "410 the entry 1 of Log.lines" in (await reading).body["message"]


@pytest.mark.slow
async def test_a_read_of_many_megabytes_arrives_whole(box, app):
    async def large(*_):
        return {"ok": 0, "append": {"lines": ["x" * 1_000_000] * 15}}

    async def sizes(turn):
        pages = await gather(*(fetch(turn, 0, 15) for _ in range(6)))
        return {"ok": [len(page.body["entries"]) for page in pages]}

    app.turns["add"], app.shared["read"] = large, sizes
    await call(app.url, "Log.add", "k")
    assert await lines(app) == [15] * 6


async def test_a_turn_reads_what_an_unsaved_turn_has_appended(box, app, store):
    commit = store.hold_call("commit")
    first = ensure_future(call(app.url, "Log.add", "k", "a"))
    await commit.reached.wait()
    second = ensure_future(call(app.url, "Log.review", "k"))
    await until(lambda: len(app.seen) == 2)
    commit.open.set()
    assert [got.body for got in await gather(first, second)] == [1, ["a"]]


async def test_a_turn_whose_read_finds_no_database_starts_over(box, app, store, monkeypatch):
    async def away(_real):
        raise ConnectionError

    monkeypatch.setattr(entity_limits, "LOG_READ_S_MAX", 0)
    await call(app.url, "Log.add", "k", "a")
    store.once["load"] = away
    assert (await call(app.url, "Log.review", "k")).body == ["a"]
    assert len(app.seen) == 3


async def test_an_append_alone_runs_a_watch_again(box, app):
    async with aclosing(events(app.url, "follow")) as changes:
        assert await anext(changes) == []
        await call(app.url, "Log.add", "k", "a")
        assert await anext(changes) == ["a"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("saved_by", ["host", "python"])
async def test_a_saved_list_becomes_the_log_once(app, store, saved_by):
    old = Application()
    await old.start()
    async with Hosted(old, store=store) as box:
        if saved_by == "python":
            await box.restart(kinds.Log)
        await gather(*(box.entity(kinds.Log, "k").add(line) for line in "ab"))
        box.application, app.version = app, 2
        for count in (3, 4):
            await box.restart()
            assert await box.entity(kinds.Log, "k").add("c") == count
        assert "lines" not in app.seen[-1]["state"]
        reading = ensure_future(
            box.client.send(key="k", payload='{"call":"Log.read","args":["g"]}')
        )
        await GATES["g"].reached.wait()
        entries = (await fetch(app.seen[-1], 0, 4)).body["entries"]
        assert [(*entry.values(),) for entry in entries] == [(1, "a"), (1, "b"), (2, "c"), (2, "c")]
        GATES["g"].open.set()
        await reading
    await old.stop()


@pytest.mark.slow
async def test_python_and_the_application_continue_each_others_log(box, app):
    await call(app.url, "Log.add", "k", {"from": "host"})
    await box.restart(Log)
    await box.entity(Log, "k").add({"from": "python"})
    both = [{"from": "host"}, {"from": "python"}]
    assert await box.entity(Log, "k").read() == both
    await box.restart()
    assert await lines(app) == both
