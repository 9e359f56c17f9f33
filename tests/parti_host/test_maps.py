"""Maps over protocol 3: counts in request lines, reads over HTTP, and changes in answers."""

import asyncio
import json
from contextlib import aclosing

import pytest

import parti
from tests.parti.entities.kinds import GATES
from tests.parti_host.application import call
from tests.parti_host.inspection_helpers import run
from tests.parti_host.stream_helpers import events
from tests.parti_host.with_map import fetch, use_map
from tests.support.waiting import until


class Log(parti.Entity):
    events: parti.Map[str, object]

    async def swap(self, key: str, value: object) -> object:
        old, self.events[key] = await self.events.get(key), value
        return old


@pytest.fixture
async def app(app):
    return use_map(app)


async def change(app, **fields):
    return await call(app.url, "Log.answer", "k", {"ok": 0, **fields})


async def read(app, gate="", **wanted):
    return (await call(app.url, "Log.entries", "k", wanted, gate)).body


def entries(**values):
    return [{"key": key, "version": 1, "value": value} for key, value in values.items()]


@pytest.mark.usefixtures("box")
async def test_changes_apply_in_their_order_and_the_line_has_the_count(app):
    await change(app, set={"events": {"a": 1, "b": None}})
    assert await read(app, keys=["b", "z", "b"]) == entries(b=None)
    await change(app, clear=["events"], set={"events": {"c": 3, "d": 4}}, delete={"events": ["d"]})
    assert await read(app) == entries(c=3)
    await change(app, deleted=True, set={"events": {"e": 5}})
    assert await read(app) == entries(e=5)
    assert [line["maps"]["events"]["count"] for line in app.seen] == [0, 2, 2, 1, 1, 1]


@pytest.mark.usefixtures("box")
async def test_a_page_has_the_turns_own_changes_and_saves_none_of_them(app):
    await change(app, set={"events": {"a": 1, "b": 2, "\uffee": 3}})
    own = {"set": ["\U0001f600", "a"], "delete": ["b"]}
    first, last = {"key": "a"}, {"key": "\U0001f600"}
    assert await read(app, **own) == [first, *entries(**{"\uffee": 3}), last]
    assert await read(app, **own, clear=True) == [first, last]
    assert await read(app, **own, clear=True, after="a", limit=1) == [last]
    assert await read(app, before="c") == entries(a=1, b=2)


@pytest.mark.usefixtures("box")
async def test_a_wrong_read_or_change_is_refused_with_its_cause(app):
    await change(app, set={"events": {"a": 1}})
    for wanted, cause in [
        ({"map": "other"}, "400 the manifest lists no map 'other'"),
        ({"keys": [""]}, "400 the key of a map must have 1 to 512"),
        ({"keys": "a"}, "400 the read of a map is wrong"),
        ({"limit": 1001}, "400 the limit of a page"),
    ]:
        assert cause in str(await read(app, **wanted))
    for fields, cause in [
        ({"set": {"other": {"a": 1}}}, "no map 'other'"),
        ({"clear": ["events"], "delete": {"events": ["a\0"]}}, "NUL"),
        ({"set": {"events": {"b": 1, "a": "x" * (128 << 10)}}}, "the limit is 131072"),
        ({"set": {"events": {"b": 1}}, "state": {"events": 1}}, "the name of a map"),
    ]:
        refusal = await change(app, **fields)
        assert (refusal.status, cause in str(refusal.body)) == (502, True), refusal
    assert (await call(app.url, "Log.dictate", "k", {"ok": 0, "clear": ["events"]})).status == 502
    assert await read(app) == entries(a=1)
    assert (await fetch(app.seen[-1], {})).status == 403


async def test_a_turn_that_reads_what_it_writes_takes_one_query(box, app, store):
    async def add(turn):
        await fetch(turn, {"keys": ["a", "b"]})
        return {"ok": 0, "set": {"events": {"a": 2, "b": 2}}}

    app.turns["add"] = add
    await change(app, set={"events": {"a": 1}})
    store.calls.clear()
    await call(app.url, "Log.add", "k")
    assert [len(store.calls[name]) for name in ("load", "commit")] == [1, 1]


@pytest.mark.usefixtures("box")
async def test_a_shared_method_reads_the_entries_of_its_state(app):
    await change(app, set={"events": {"a": 1, "b": 2}})
    reading = asyncio.ensure_future(read(app, "gate"))
    await GATES["gate"].reached.wait()
    await change(app, set={"events": {"a": 7, "c": 3}}, delete={"events": ["b"]})
    GATES["gate"].open.set()
    assert await reading == entries(a=1, b=2)


async def test_a_common_run_reads_on_after_the_subscription_that_started_it_has_ended(box, app):
    def viewers():
        return sum(x.size for x in box.worker._calls.turns.code._fan_out._groups.values())

    async def follow(line):
        if line["maps"]["events"]["count"] == 1:
            await GATES["gate"].pass_through()
        return {"ok": (await fetch(line, {})).body}

    app.shared["follow"] = follow
    async with aclosing(events(app.url, "follow")) as staying:
        async with aclosing(events(app.url, "follow")) as leaving:
            await anext(leaving)
            await anext(staying)
            await change(app, set={"events": {"a": 1}})
            await GATES["gate"].reached.wait()
            await change(app, set={"events": {"a": 7, "b": 2}})
        await until(lambda: viewers() == 1)
        GATES["gate"].open.set()
        assert await anext(staying) == {"entries": entries(a=1)}
    await until(lambda: not box.worker._common.map_changes.saved_bytes)


async def test_an_object_becomes_a_map_whose_entries_python_shares(box, app):
    declared, app.more = app.more, {}
    await box.restart()
    await change(app, state={"events": {"a": [1], "b": 2}})
    app.more = declared
    await box.restart()
    assert (await read(app), app.seen[-1]["state"]) == (entries(a=[1], b=2), {})
    await box.restart(Log)
    assert await box.entity(Log, "k").swap("a", {"x": 1.5}) == [1]
    await box.restart()
    assert await read(app) == entries(a={"x": 1.5}, b=2)
    app.more = {}
    await box.restart()
    reply = await box.client.send(key="k", payload=json.dumps({"call": "Log.add", "args": []}))
    assert "has the map events" in json.loads(reply.payload)["busy"]


async def test_a_conversion_names_the_older_entries_and_adds_no_state(box, app):
    async def convert(_line, keys):
        return {"ok": None, "state": {"n": 0}, "set": {"events": dict.fromkeys(keys["events"], 9)}}

    await change(app, set={"events": {"a": 1, "b": 2}})
    app.version, app.convert = 2, convert
    await box.restart()
    await change(app, set={"events": {"b": 3}})
    assert (await run(box, "convert", "Log")).exit_code == 0
    assert [(x["version"], x["value"]) for x in await read(app)] == [(2, 9), (2, 3)]
    assert app.seen[-1]["state"] == {}


@pytest.mark.slow
@pytest.mark.parametrize("spelling", [1, 1.0])
async def test_a_turn_that_drops_a_field_of_an_entry_waits_until_that_is_gone(box, app, spelling):
    runs = []

    async def replace(turn):
        runs.append(found := (await fetch(turn, {})).body["entries"])
        done = {"ok": 0, "set": {"events": {"b": {}}}}
        lost = [{"zone": spelling} for one in found if one["key"] == "b"]
        return {"busy": "it replaces", "drops": {"events": lost}, "instead": done} if lost else done

    async def attempt():
        payload = json.dumps({"call": "Log.replace", "id": "id"})
        return [*json.loads((await box.client.send(key="k", payload=payload)).payload)]

    app.turns["replace"] = replace
    await box.restart()
    await change(app, set={"events": {key: {"zone": 1} for key in "ab"}})
    assert await attempt() == ["busy"]
    await change(app, delete={"events": ["a"]})
    assert (await attempt(), len(runs)) == (["busy"], 1)
    await change(app, delete={"events": ["b"]})
    assert (await attempt(), len(runs)) == (["ok"], 2)
