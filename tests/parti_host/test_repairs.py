"""The repairs of `parti entities`, against the host and against Python entities."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing
from datetime import datetime

import pytest
from pydantic import BaseModel, SecretStr

import parti
from parti.entities._runtime.maintenance import inspection
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.ledger import Ledger, entry_rows
from tests.parti_host.inspection_helpers import either_language, rows, run
from tests.support.waiting import until

RUNS: list[str] = []


class Login(BaseModel):
    token: SecretStr


class Account(parti.Entity):
    credit: int = 0
    since: datetime | None = None
    photo: bytes = b""
    login: Login | None = None

    def __init__(self) -> None:
        self._doubled = 2 * self.credit

    async def fill(self) -> None:
        self.credit, self.login = 1, Login(token="made-up")

    async def start(self, *, daily: bool) -> None:
        self.remind(Account.bill, after=1_000, every=1_000 if daily else None)

    async def bill(self) -> None:
        if self.credit < 1:
            raise OSError("no credit " + "é" * 2_000)
        RUNS.append(self.turn_id)

    @parti.shared
    async def summary(self) -> str:
        token = self.login and self.login.token.get_secret_value()
        return f"{self.credit} {self._doubled} {token} {self.since} {self.photo}"

    @parti.shared
    async def credits(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield self.credit


@pytest.fixture(autouse=True)
def _repairs_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "True")
    RUNS.clear()


@pytest.fixture
async def python(store) -> AsyncIterator[Sandbox]:
    async with Sandbox(Account, Ledger, store=store) as sandbox:
        yield sandbox


async def shown(box, kind: str, key: str = "a") -> dict:
    return json.loads((await run(box, "show", kind, key, "-o", "json")).stdout)


async def set_field(box, kind: str, field: str, value: str, *more: str):
    revision = (await shown(box, kind))["revision"]
    return await run(box, "set", kind, "a", field, value, "--revision", revision, *more)


async def save(store, kind: str, version: int, data: bytes) -> None:
    query = "REPLACE INTO parti_entity VALUES (?, 'a', ?, ?)"
    await store.real._column(query, (kind, version, data))


@pytest.mark.slow_cases
@pytest.mark.parametrize("by", ["turn", "command"])
@pytest.mark.parametrize("has_state", [True, False])
async def test_the_host_erases_an_entity_with_its_reminders(box, app, by, has_state):
    for key in "ab":
        if has_state:
            await box.entity(Log, key).add("now")
        await box.entity(Log, key).add_later("later", 60)
    assert app.seen[0]["can_erase"] is True
    turn = ("call", "Log", "a", "answer", '{"ok": null, "erased": true}')
    result = await run(box, *(turn if by == "turn" else ("delete", "Log", "a", "--erase")))
    assert result.exit_code == 0, result.output
    await box.advance(60)
    assert await rows(box, "list", "Log") == [{"key": "b"}]
    assert "later" in await box.entity(Log, "b").read()


@pytest.mark.slow_cases
@on_both
@either_language
async def test_a_repair_reaches_memory_and_the_database_once(box, kinds, caplog):
    await box.restart(*kinds)
    log = box.entity(Log, "a")
    await log.add("wrong")
    revision = (await run(box, "show", "Log", "a")).stderr.split()[1]
    command = ("set", "Log", "a", "lines", '["right"]', "--revision", revision)
    assert (await run(box, *command, "--id", "7")).exit_code == 0
    assert await log.add("next") == 2
    assert (await run(box, *command, "--id", "7")).exit_code == 0
    stale = await run(box, *command)
    assert (stale.exit_code, revision in stale.stderr) == (1, True)
    await box.restart(*kinds)
    assert await log.read() == ["right", "next"]
    assert (await run(box, "delete", "Log", "a")).exit_code == 0
    assert await log.read() == []
    assert "no saved state" in (await run(box, "delete", "Log", "a")).stderr
    audit = [x.getMessage() for x in caplog.records if "entity repair" in x.getMessage()]
    outcomes = [line.rpartition("=")[2] for line in audit]
    assert outcomes == ["saving", "done", "refused", "saving", "done", "refused"]
    assert "action=set kind='Log' key='a' name='lines' id='7'" in audit[0]
    assert "right" not in "".join(audit)


@either_language
async def test_repairs_are_off_by_default(box, kinds, monkeypatch):
    monkeypatch.delenv("PARTI_ENTITY_REPAIRS")
    await box.restart(*kinds)
    await box.entity(Log, "a").add()
    result = await run(box, "delete", "Log", "a")
    assert (result.exit_code, "PARTI_ENTITY_REPAIRS" in result.stderr) == (1, True)
    assert await box.entity(Log, "a").read() == ["x"]
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "maybe")
    with pytest.raises(ValueError, match=r"PARTI_ENTITY_REPAIRS.*'maybe'"):
        parti.EntityWorker(Log, store=box.worker._common.database)


@either_language
async def test_a_repair_waits_for_the_running_turn_and_sees_its_change(box, kinds):
    await box.restart(*kinds)
    await box.entity(Log, "a").add()
    turn = asyncio.ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    repair = asyncio.ensure_future(set_field(box, "Log", "lines", "[]"))
    loaded = box.worker._calls.partitions.of(box.sidecar.partition_of("a")).entities["Log", "a"]
    await until(lambda: loaded.users == 2)
    GATES["g"].open.set()
    assert await turn == 2
    assert "no longer at revision" in (await repair).stderr


@pytest.mark.slow_cases
@either_language
async def test_reminders_and_tells_are_cancelled_or_run_by_name(box, kinds):
    await box.restart(*kinds)
    for name in ("n", "n1", "n2"):
        await box.entity(Log, "a").add_later(name, 1_000, name)
    assert (await run(box, "cancel-reminder", "Log", "a", "n1")).exit_code == 0
    assert "no reminder or tell 'n1'" in (await run(box, "run-reminder", "Log", "a", "n1")).stderr
    assert (await run(box, "run-reminder", "Log", "a", "n2")).exit_code == 0
    await box.advance()
    assert await box.entity(Log, "a").read() == ["n2"]
    await box.advance(1_000)
    assert await box.entity(Log, "a").read() == ["n2", "n"]


@pytest.mark.slow
async def test_a_failing_reminder_shows_its_error_and_runs_after_a_repair(python):
    await python.entity(Account, "a").start(daily=False)
    await python.advance(1_000)
    (row,) = await rows(python, "reminders", "Account")
    assert row["error"].startswith("OSError: no credit é")
    assert len(row["error"].encode()) <= 1_024
    assert "no credit" in (await run(python, "reminders", "Account")).stdout
    await set_field(python, "Account", "credit", "1")
    await run(python, "run-reminder", "Account", "a", "bill")
    await python.advance()
    assert (len(RUNS), await rows(python, "reminders", "Account")) == (1, [])


async def test_running_a_repeating_reminder_early_keeps_its_schedule(python):
    await python.entity(Account, "a").fill()
    await python.entity(Account, "a").start(daily=True)
    await run(python, "run-reminder", "Account", "a", "bill")
    await python.advance()
    await python.advance(1_000)
    assert len({*RUNS}) == 2


@pytest.mark.slow
async def test_a_list_that_is_not_yet_converted_is_named_and_does_not_hinder_set(python):
    class Listed(parti.Entity, name="Room"):
        title: str = ""
        posts: list[str] = parti.field(list)

        async def say(self) -> None:
            self.posts.append("hello")

    class Room(parti.Entity):
        title: str = ""
        posts: parti.Log[str]

        @parti.shared
        async def read(self) -> list[str]:
            return [self.title, *await self.posts.read(0)]

    await python.restart(Listed)
    await python.entity(Listed, "a").say()
    await python.restart(Room)
    assert "'posts' as a field" in (await run(python, "log", "Room", "a", "posts")).stderr
    assert (await set_field(python, "Room", "title", "lobby")).exit_code == 0
    await python.restart()
    assert await python.entity(Room, "a").read() == ["lobby", "hello"]


@pytest.mark.slow
async def test_set_keeps_secrets_replaces_the_object_and_wakes_subscriptions(python):
    account = python.entity(Account, "a")
    await account.fill()
    async with aclosing(account.credits()) as credits_:
        assert await anext(credits_) == 1
        await set_field(python, "Account", "credit", "500")
        assert await asyncio.wait_for(anext(credits_), 30) == 500
    await set_field(python, "Account", "since", "2026-07-01T12:00:00+02:00")
    await set_field(python, "Account", "photo", "/w==")
    for _ in range(2):
        assert await account.summary() == r"500 1000 made-up 2026-07-01 12:00:00+02:00 b'\xff'"
        await python.restart()


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("field", "value", "cause"),
    [
        ("credit", "many", "Expected `int`"),
        ("credti", "1", "its fields are credit"),
        ("login", '{"token": "**********"}', "secret"),
        ("login", '{"token": "t", "extra": 1}', "annotation lacks"),
    ],
)
async def test_a_value_that_does_not_fit_is_refused(python, field, value, cause):
    await python.entity(Account, "a").fill()
    before = await shown(python, "Account")
    result = await set_field(python, "Account", field, value)
    assert result.exit_code == 1
    assert cause in result.stderr
    assert await shown(python, "Account") == before


@pytest.mark.slow_cases
@pytest.mark.parametrize("version", [1, 2])
async def test_unreadable_state_is_repaired_field_by_field(python, store, version):
    class Current(Account, name="Account"):
        pass

    Current.version = version
    await python.restart(Current)
    await save(store, "Account", 1, b'{"credit": "many", "since": 7}')
    with pytest.raises(parti.HandlerFailed, match=r"Account\.(credit|since)"):
        await python.entity(Current, "a").summary()
    assert "Account.since" in (await set_field(python, "Account", "credit", "3")).stderr
    assert (await set_field(python, "Account", "since", "null")).stderr == ""
    assert await python.entity(Current, "a").summary() == "3 6 None None b''"


async def test_a_repair_cannot_make_an_older_state_unreadable(python, store):
    class Current(Account, name="Account"):
        version = 2

    await python.restart(Current)
    await save(store, "Account", 1, b'{"credit": 1}')
    assert "no longer be read" in (await set_field(python, "Account", "credit", "many")).stderr
    assert (await shown(python, "Account"))["state"] == {"credit": 1}


@pytest.mark.slow_cases
@pytest.mark.parametrize(("version", "data"), [(9, b"{}"), (1, b"junk"), ((1 << 30) + 1, b"junk")])
async def test_newer_or_damaged_state_can_be_deleted_but_not_set(python, store, version, data):
    await save(store, "Account", version, data)
    assert (await run(python, "set", "Account", "a", "credit", "1", "--revision", "none")).exit_code
    assert (await run(python, "delete", "Account", "a")).exit_code == 0
    assert await python.entity(Account, "a").summary() == "0 0 None None b''"


@pytest.mark.slow
async def test_a_log_is_listed_in_pages_survives_set_and_goes_with_delete(
    python, store, monkeypatch
):
    monkeypatch.setattr(inspection, "PAGE_ROWS", 2)
    ledger = python.entity(Ledger, "a")
    await ledger.drop(1, 10, 11, 12, 13, 14)
    assert "it is a log" in (await set_field(python, "Ledger", "amounts", "[]")).stderr
    await set_field(python, "Ledger", "total", "7")
    assert await ledger.audit() == (7, 1, [11, 12, 13, 14])
    assert (await shown(python, "Ledger"))["logs"] == {"amounts": {"first": 1, "end": 5}}
    assert [x["value"] for x in await rows(python, "log", "Ledger", "a", "amounts")] == [
        11,
        12,
        13,
        14,
    ]
    last = await run(python, "log", "Ledger", "a", "amounts", "--start", "-3", "--limit", "2")
    assert last.stdout == "2 12\n3 13\n"
    assert "only in amounts" in (await run(python, "log", "Ledger", "a", "amount")).stderr
    await run(python, "delete", "Ledger", "a")
    (row,) = await rows(python, "reminders", "Ledger")
    assert (await run(python, "cancel-reminder", "Ledger", "a", row["name"])).exit_code == 1
    assert await ledger.add(1) == 1
    await python.advance(60)
    assert await entry_rows(store) == 1
