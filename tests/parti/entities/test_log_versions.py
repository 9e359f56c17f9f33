"""Logs across deployments: a list becomes a log, entries are upgraded, and a log is removed."""

from __future__ import annotations

import contextlib
import json
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.codec import warn_once
from parti.entities.testing import Sandbox
from tests.parti.entities.ledger import entry_rows
from tests.parti.entities.tapped import Tapped


@dataclass
class Event:
    at: datetime
    note: bytes = b""


@dataclass
class Alarm(Event):
    level: int = 0


EVENTS = [
    Event(datetime(2026, 7, 1, tzinfo=ZoneInfo("Europe/Berlin")), b"\xff"),
    Alarm(datetime(2026, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo")), level=3),
]


class Listed(parti.Entity, name="Device"):
    name: str = ""
    events: list[Event] = []

    async def add(self, events: list[Event]) -> None:
        self.name = "pump"
        self.events += events


class Queued(Listed, name="Device"):
    events: deque[Event] = parti.field(lambda: deque(maxlen=9))


class Logged(parti.Entity, name="Device"):
    name: str = ""
    events: parti.Log[Event] = []  # the default of the former list may stay

    async def add(self, events: list[Event]) -> None:
        self.events.extend(events)

    @parti.shared
    async def read(self) -> tuple[str, str]:
        return self.name, repr(await self.events.read(0))


class Upgraded(parti.Entity, name="Device"):
    version = 2
    label: str = ""
    events: parti.Log[str]

    @classmethod
    def upgrade(cls, raw: dict[str, Any], version: int) -> dict[str, Any]:
        return {"label": "+".join(raw)}

    @classmethod
    def upgrade_entry(cls, field: str, raw: Any, version: int) -> str:
        return f"{field} {version} {raw['at'].tzinfo}"

    async def add(self, text: str) -> tuple[str, list[str]]:
        self.events.append(text)
        return self.label, await self.events.read(0)


class Removed(parti.Entity, name="Device"):
    version = 2
    name: str = ""

    async def rename(self, name: str) -> None:
        self.name = name

    async def erase(self) -> None:
        self.delete_state()


class Restored(Logged, name="Device"):
    version = 3


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    async with Sandbox(Listed, store=store, drain_timeout=0.1) as sandbox:
        yield sandbox


async def save_json(store: Tapped, text: str) -> None:
    query = "REPLACE INTO parti_entity VALUES ('Device', 'a', 1, ?)"
    await store.real._column(query, (text.encode(),))


@pytest.mark.slow_cases
@pytest.mark.parametrize("former", [Listed, Queued])
async def test_a_list_converts_once_with_exact_values(box: Sandbox, store: Tapped, former) -> None:
    await box.restart(former)
    await box.entity(former, "a").add(EVENTS)
    for _ in range(2):
        await box.restart(Logged)
        assert await box.entity(Logged, "a").read() == ("pump", repr(EVENTS))
    assert await entry_rows(store) == 2


@pytest.mark.slow
async def test_a_list_converts_from_json(box: Sandbox, store: Tapped) -> None:
    await save_json(store, '{"events":[{"at":"2026-01-01T00:00:00Z","note":"/w=="}],"name":"js"}')
    await box.restart(Logged)
    await box.entity(Logged, "a").add(EVENTS[:1])
    first = Event(datetime.fromisoformat("2026-01-01T00:00:00Z"), b"\xff")
    assert await box.entity(Logged, "a").read() == ("js", repr([first, EVENTS[0]]))


@pytest.mark.slow_cases
@pytest.mark.parametrize("saved", [False, True])
async def test_a_list_converts_once_if_the_worker_dies_during_that_commit(
    box: Sandbox, store: Tapped, saved
) -> None:
    await box.entity(Listed, "a").add(EVENTS)
    await box.restart(Logged)
    gate = store.hold_answer("commit") if saved else store.hold_call("commit")
    with contextlib.suppress(parti.PartiError):
        await box.entity(Logged, "a", timeout=0.3).read()
    await gate.reached.wait()
    await box.restart()
    assert await box.entity(Logged, "a").read() == ("pump", repr(EVENTS))
    assert await entry_rows(store) == 2


@pytest.mark.slow
async def test_an_entity_stays_in_memory_until_its_conversion_is_saved(store: Tapped) -> None:
    class Broken(Logged, name="Device"):
        async def fail(self) -> None:
            raise KeyError("bug")

    async with Sandbox(Listed, store=store, awake_max=0) as box:
        await box.entity(Listed, "a").add(EVENTS[:1])
        await box.restart(Broken)
        gate = store.hold_call("commit")
        with pytest.raises(parti.HandlerFailed, match="bug"):
            await box.entity(Broken, "a").fail()
        awake = box.worker.entity_counts.awake  # if evicted, its list would be converted again
        gate.open.set()
        await box.entity(Broken, "a").read()
        assert (awake, await entry_rows(store)) == (1, 1)


@pytest.mark.slow
async def test_an_entity_without_entries_can_still_be_rolled_back(box: Sandbox) -> None:
    await box.entity(Listed, "a").add([])
    await box.restart(Logged)
    await box.entity(Logged, "a").add([])
    await box.restart(Listed)
    await box.entity(Listed, "a").add(EVENTS)


async def test_a_value_that_cannot_be_converted_stays_and_is_named(
    box: Sandbox, store: Tapped, monkeypatch: pytest.MonkeyPatch
) -> None:
    await box.entity(Listed, "b").add(EVENTS)
    await save_json(store, '{"events":"text"}')
    await box.restart(Logged)
    monkeypatch.setattr(limits, "TURN_BYTES_MAX", 300)
    for key, why in (("a", "is a log, but"), ("b", "has 2 items")):
        with pytest.raises(parti.HandlerFailed, match=rf"Device\.events {why}"):
            await box.entity(Logged, key).read()
    assert await entry_rows(store) == 0


@pytest.mark.slow_cases
@pytest.mark.parametrize("former", [Listed, Logged])
async def test_older_entries_are_upgraded_when_they_are_read(box: Sandbox, former) -> None:
    await box.restart(former)
    await box.entity(former, "a").add(EVENTS[:1])
    await box.restart(Upgraded)
    old = ["events 1 Europe/Berlin"]
    assert await box.entity(Upgraded, "a").add("x") == ("name", [*old, "x"])
    await box.restart()
    assert await box.entity(Upgraded, "a").add("y") == ("name", [*old, "x", "y"])


async def test_an_entry_that_does_not_fit_asks_for_upgrade_entry(
    box: Sandbox, store: Tapped
) -> None:
    class Retyped(Logged, name="Device"):
        events: parti.Log[int]

    await save_json(store, '{"events":["text"]}')
    await box.restart(Retyped)
    with pytest.raises(parti.HandlerFailed, match=r"Device\.events.*define `upgrade_entry`"):
        await box.entity(Retyped, "a").read()


@pytest.mark.slow
async def test_a_wrong_result_of_upgrade_entry_does_not_ask_for_a_higher_version(
    box: Sandbox,
) -> None:
    class Wrong(Logged, name="Device"):
        version = 2

        @classmethod
        def upgrade_entry(cls, field: str, raw: Any, version: int) -> None:
            return None

    await box.entity(Listed, "a").add(EVENTS)
    await box.restart(Wrong)
    with pytest.raises(parti.HandlerFailed, match="`upgrade_entry`") as failure:
        await box.entity(Wrong, "a").read()
    assert "raise `version`" not in str(failure.value)


@dataclass
class Moment:
    at: datetime


@pytest.mark.slow
async def test_a_removed_attribute_of_the_entries_is_logged(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    class Reworded(Logged, name="Device"):
        events: parti.Log[Moment]

    warn_once.cache_clear()
    await box.restart(Logged)
    await box.entity(Logged, "a").add([Event(datetime(2026, 1, 1, tzinfo=UTC), b"x")])
    await box.entity(Logged, "b").add(EVENTS)
    for key in "ab":
        await box.entity(Logged, key).read()
    assert "does not read" not in caplog.text
    await box.restart(Reworded)
    await box.entity(Reworded, "a").read()
    assert "`note` in Device.events" in caplog.text
    assert "`upgrade_entry`" in caplog.text


@pytest.mark.slow
async def test_upgrade_cannot_fill_a_log_and_the_list_stays_saved(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    class Renamed(parti.Entity, name="Device"):
        version = 2
        history: parti.Log[Event]

        @classmethod
        def upgrade(cls, raw: dict[str, Any], version: int) -> dict[str, Any]:
            return {"history": raw["events"]}

        async def add(self) -> int:
            return self.history.append(EVENTS[0])

    await box.entity(Listed, "a").add(EVENTS)
    await box.entity(Listed, "empty").add([])
    await box.restart(Renamed)
    assert await box.entity(Renamed, "empty").add() == 0
    assert "Device.history" not in caplog.text
    with pytest.raises(parti.HandlerFailed, match=r"items for the log Device\.history"):
        await box.entity(Renamed, "a").add()
    await box.restart(Logged)
    assert await box.entity(Logged, "a").read() == ("pump", repr(EVENTS))


@pytest.mark.slow
async def test_code_that_lacks_a_log_refuses_the_entity(box: Sandbox) -> None:
    await box.restart(Logged)
    await box.entity(Logged, "a").add(EVENTS)
    await box.restart(Listed)
    assert "has the log events" in await why_busy(box)


@pytest.mark.slow
async def test_older_code_refuses_an_entity_that_has_only_newer_entries(box: Sandbox) -> None:
    class Newer(Logged, name="Device"):
        version = 2

        async def start_over(self) -> None:
            self.delete_state()
            self.events.extend(EVENTS)

    await box.restart(Newer)
    await box.entity(Newer, "a").start_over()
    await box.restart(Logged)
    assert "Device.events was saved as version 2" in await why_busy(box)


async def why_busy(box: Sandbox) -> str:
    """Make one attempt of a turn, and return why its worker answered that it is busy."""
    reply = await box.client.send(key="a", payload=b'{"call":"Device.add","args":[[]]}')
    return json.loads(reply.payload)["busy"]


@pytest.mark.slow
async def test_a_removed_log_survives_a_raised_version_until_the_entity_is_deleted(
    box: Sandbox, store: Tapped, caplog: pytest.LogCaptureFixture
) -> None:
    await box.restart(Logged)
    await add_events(box, "a", "b")
    await box.restart(Removed)
    await box.entity(Removed, "a").rename("new")
    await box.entity(Removed, "b").erase()
    await box.advance(60)
    assert "the log Device.events" in caplog.text
    assert "~entry" not in caplog.text
    assert await entry_rows(store) == 2
    await box.restart(Restored)
    assert await box.entity(Restored, "a").read() == ("new", repr(EVENTS))


async def add_events(box: Sandbox, *keys: str) -> None:
    for key in keys:
        await box.entity(Logged, key).add(EVENTS)


def test_a_log_with_a_default_or_the_highest_version_is_refused() -> None:
    class Filled(parti.Entity):
        lines: parti.Log[str] = ["first"]

    class Highest(Logged):
        version = 1 << 30

    with pytest.raises(TypeError, match=r"Filled\.lines is a log"):
        kind_for(Filled)
    with pytest.raises(ValueError, match="version of Highest"):
        kind_for(Highest)
