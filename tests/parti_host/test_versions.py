"""Updates and rollbacks of an application, and kinds that change their language."""

from __future__ import annotations

import asyncio
import json
import math
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import Enum
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities.stores import Saved
from tests.parti.entities.kinds import Log, lines_of
from tests.parti_host.application import call


@dataclass
class Photo:
    data: bytes = b""


class Rich(Log, name="Log"):
    raw: bytes = b""
    by_number: dict[int, float] = parti.field(dict)
    at: datetime | None = None
    photo: Photo | None = None
    anything: Any = None

    async def fill(self, mistake: str = "") -> None:
        self.raw, self.by_number = b"\xff", {1: 1e20}
        self.at = datetime(2030, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo") if mistake == "at" else UTC)
        self.anything = math.inf if mistake == "anything" else None

    @parti.shared
    async def values(self) -> tuple[bytes, dict[int, float], datetime | None]:
        return self.raw, self.by_number, self.at


async def saved(store) -> Saved:
    return (await store.load([("Log", "a")]))["Log", "a"]


@pytest.mark.slow
async def test_a_roll_and_a_rollback_mix_methods_fields_and_versions(box, app, store):
    log = box.entity(Log, "a")
    assert await log.add() == await box.entity(Log, "old").add() == 1
    app.version, app.turns["new"] = 2, app.add
    assert await log.add() == 2  # the application answers 409, and the host attaches afresh
    assert (box.host.counts.attaches, app.seen[-1]["version"]) == (2, 1)
    assert (await saved(store)).version == 2
    tell = {"kind": "Log", "method": "new", "key": "old", "args": ["told"]}
    reminder = {"method": "new", "args": ["reminded"], "every_ms": 60_000}
    await call(app.url, "Log.answer", "idle", {"ok": 0, "reminders": [reminder]})
    assert await lines_of(box, ["old"]) == [["x"]]
    assert app.seen[-1]["version"] == 1, "reading upgrades nothing"

    app.version = 1
    del app.turns["new"]
    assert await box.entity(Log, "old").add() == 2
    await box.attached(3)
    assert (await call(app.url, "Log.new", "old")).status == 404
    assert (await call(app.url, "Log.answer", "b", {"ok": 0, "tells": [tell]})).status == 502
    reply = await box.client.send(key="a", payload='{"call": "Log.add"}')
    assert "saved as version 2" in json.loads(reply.payload)["busy"]
    await box.advance(60)
    assert box.worker.entity_counts.due_failures == 1

    app.version, app.turns["new"] = 2, app.add
    assert await log.add() == 3
    await box.attached(4)
    await box.advance(1)
    assert await lines_of(box, ["idle"]) == [["reminded"]]


@pytest.mark.slow
async def test_a_kind_changes_its_language_with_reminders_and_receipts_pending(box, app, store):
    log, named = box.entity(Log, "a"), box.entity(Log, "a", call_id="1")
    assert await named.add("é") == 1
    await log.add_later("set remotely", 10)
    await call(app.url, "Log.answer", "a", {"ok": 0, "state": {"lines": ["é"], "extra": [{}]}})
    await box.restart(Rich)
    assert await named.add("é") == 1
    await box.entity(Rich, "a").fill()
    await log.add_later("set in Python", 20, "second")
    await box.advance(10)
    values = await box.entity(Rich, "a").values()

    await box.restart()
    await box.advance(10)
    state = json.loads((await saved(store)).data)
    assert state["lines"] == ["é", "set remotely", "set in Python"]
    assert (state["raw"], state["at"], state["extra"]) == ("/w==", "2030-01-01T00:00:00Z", [{}])
    await box.restart(Rich)
    assert await box.entity(Rich, "a").values() == values


@pytest.mark.slow_cases
@pytest.mark.parametrize("field", ["at", "anything"])
async def test_a_python_value_that_json_would_change_is_refused_by_name(box, field):
    await box.restart(Rich)
    await box.entity(Rich, "a").fill(field)
    await box.restart()
    with pytest.raises(parti.HandlerFailed, match=f"Log.{field} "):
        await box.entity(Log, "a").add()


def test_python_refuses_json_of_which_it_would_lose_a_part():
    with pytest.raises(TypeError, match=r"photo.*`note`"):
        kind_for(Rich).restored(1, b'{"photo": {"data": "/w==", "note": 1}}')


async def test_arguments_that_json_cannot_carry_are_refused(box):
    with pytest.raises(parti.NotExecuted, match="pass line by position"):
        await box.entity(Log, "a").add(line="x")
    with pytest.raises(parti.NotExecuted, match="JSON has no inf"):
        await box.entity(Log, "a").add_later("x", math.inf)


@dataclass
class Note:
    text: str


Colour, Size = Enum("Colour", {"RED": "red"}), Enum("Size", {"LARGE": "large"})


class Mixed(parti.Entity, name="Log"):
    """Describes the application's kind to a caller in Python."""

    async def add(self, line: Note | Photo | Colour | Size) -> int: ...


@pytest.mark.parametrize(("value", "seen"), [(Note("x"), {"text": "x"}), (Size.LARGE, "large")])
async def test_an_argument_may_be_annotated_as_a_union_of_classes(box, app, value, seen):
    assert await box.client.entity(Mixed, "a").add(value) == 1
    assert app.seen[-1]["args"] == [seen]


async def test_periods_and_cron_schedules_report_missed_ticks(box, app):
    hourly = {"name": "cron", "method": "add", "cron": "0 * * * *", "timezone": "UTC"}
    reminders = [{"method": "add", "args": ["tick"], "every_ms": 3_600_000}, hourly]
    await call(app.url, "Log.answer", "a", {"ok": 0, "reminders": reminders})
    await box.advance(3 * 3600)
    assert [line["missed_ticks"] for line in app.seen[1:]] == [2, 2]


async def test_only_the_lines_of_reminders_and_tells_are_marked_as_due(box, app):
    reminders = [{"method": "add", "args": ["reminded"], "every_ms": 1_000}]
    tells = [{"kind": "Log", "method": "add", "key": "b", "args": ["told"]}]
    await call(app.url, "Log.answer", "a", {"ok": 0, "reminders": reminders, "tells": tells})
    await box.advance(1)
    assert [line.get("due") for line in app.seen] == [None, True, True]


@pytest.mark.parametrize(
    ("fields", "status", "lines"),
    [
        ({}, 502, 1),
        ({"deleted": None}, 502, 1),
        ({"deleted": False}, 200, 1),
        ({"deleted": True}, 200, 0),
    ],
)
async def test_a_null_state_deletes_only_with_deleted(box, app, store, fields, status, lines):
    line = {"ok": 0, "state": None, **fields}
    assert (await call(app.url, "Log.answer", "a", line)).status == 200  # it has no state yet
    await box.entity(Log, "a").add()
    assert (await call(app.url, "Log.answer", "a", line)).status == status
    assert len(await store.keys("Log")) == lines
    assert await box.entity(Log, "a").add() == lines + 1


@pytest.mark.slow
@pytest.mark.parametrize("version", [1, 2])
async def test_the_host_ends_if_the_application_renames_a_field(box, app, version):
    async def with_typo(turn):
        return {"ok": 1, "state": {"lines": ["a"], "nmae": ""}}

    app.turns["add"] = with_typo
    app.more = {"fields": {"": ["lines", "nmae"]}, "defaults": {"": {"nmae": ""}}}
    await box.restart()
    await box.entity(Log, "a").add()
    app.more = {"fields": {"": ["lines", "name"]}}  # the digest counts the keys
    await box.entity(Log, "a").add()
    app.version, app.more = version, {"fields": {"": ["rows", "name"]}, "upgrades": False}
    with pytest.raises(TypeError, match=r"drops the field `lines` of Log and adds .*`rows`"):
        await asyncio.wait_for(box._running, 30)
    box.host = None
