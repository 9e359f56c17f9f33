"""An erasure deletes an entity with its logs, reminders and tells, or changes nothing."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.table_helpers import command
from tests.parti_host.inspection_helpers import run

KEY, ADDRESS = "customer-4711", "7 Made-up Street"
# The manual's time: the timeout of the calls, five minutes, and 65 seconds.
DOCUMENTED_S = 60 + 300 + 65


class Person(parti.Entity):
    address: str = ""
    letters: parti.Log[str]

    async def move(self, address: str, reminders: int = 1) -> str:
        self.address = address
        self.letters.append(address)
        self.letters.drop_before(self.letters.end - 1)
        for number in range(reminders):
            self.remind(Person.move, address, every=1_000, name=str(number))
        return address

    async def write_to(self, key: str, address: str) -> None:
        self.tell(Person.reject, key, address)

    async def reject(self, address: str) -> None:
        raise OSError(address)

    async def forget(self, *, fail: bool = False, then: str = "") -> None:
        self.remind(Person.move, self.address, after=1)
        self.tell(Person.move, self.key, self.address)
        self.tell(Person.move, "witness", "told")
        self.erase_entity()
        if fail:
            raise parti.EntityError
        if then:
            await self.move(then)

    async def forget_later(self) -> None:
        self.remind(Person.forget, every=1)
        self.remind(Person.move, self.address, after=2)  # is queued behind the erasure

    @parti.shared
    async def read(self) -> str:
        return self.address


@pytest.fixture
async def box(store, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Person, store=store) as sandbox:
        yield sandbox


async def waiting(store):
    rows = await store.real.pending("Person", after=("", ""), limit=1_000)
    return [row.name for row in rows if row.key == KEY and not row.name.startswith("~")]


def in_dump(url, request):
    """Return which of the key and the value a dump has, as text or in hexadecimal."""
    if url.startswith("sqlite"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as database:
            dump = "".join(database.iterdump())
    else:
        server = request.getfixturevalue("postgres")
        dump = server.run("pg_dump", "-n", url.rpartition("=")[2], server.url)
    return [x for x in (KEY, ADDRESS) if x in dump or x.encode().hex() in dump.lower()]


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("by", ["turn", "reminder", "command"])
async def test_after_the_documented_time_a_dump_has_neither_key_nor_value(box, url, request, by):
    person = box.entity(Person, KEY)
    await command("table", url, "Person", "people", "address:text")
    await box.entity(Person, KEY, call_id="chosen", timeout=60).move(ADDRESS)
    await person.move(ADDRESS, reminders=300)
    await box.entity(Person, "neighbor").move("next door")
    await box.entity(Person, "neighbor").write_to(KEY, ADDRESS)
    await box.advance()
    assert in_dump(url, request) == [KEY, ADDRESS]
    if by == "command":
        assert "erased" in (await run(box, "delete", "Person", KEY, "--erase")).stdout
    else:
        await (person.forget() if by == "turn" else person.forget_later())
    await box.advance(2)
    assert await person.read() == ""
    assert await box.entity(Person, "witness").read() == ("" if by == "command" else "told")
    await box.advance(DOCUMENTED_S - 2)
    assert in_dump(url, request) == []
    assert "next door" in (await run(box, "reminders", "Person")).stdout


async def test_a_reminder_that_is_not_saved_yet_is_erased_too(box, store):
    gate, person = store.hold_call("commit"), box.entity(Person, KEY)
    moved = asyncio.ensure_future(person.move(ADDRESS))
    await gate.reached.wait()
    erased = asyncio.ensure_future(person.forget())
    for _ in range(2):  # the erasure has begun when these calls return
        await box.entity(Person, "other").read()
    gate.open.set()
    await asyncio.gather(moved, erased)
    assert await waiting(store) == []


async def test_changes_after_an_erasure_are_saved_and_a_failed_search_is_repeated(box, store):
    person = box.entity(Person, KEY)
    await person.move(ADDRESS, reminders=2)
    store.hold_answer("spans", lose=True).open.set()
    await person.forget(then="new")
    await box.advance(1_000)
    assert (await person.read(), await waiting(store)) == ("new", ["0"])


@pytest.mark.slow_cases
@pytest.mark.parametrize("why", ["more than 2", "the turn fails"])
async def test_an_impossible_erasure_changes_nothing(box, store, monkeypatch, why):
    person = box.entity(Person, KEY)
    await person.move(ADDRESS, reminders=3)
    if why == "the turn fails":
        with pytest.raises(parti.EntityError):
            await person.forget(fail=True)
    else:
        monkeypatch.setattr(limits, "ERASED_DUE_MAX", 2)
        with pytest.raises(parti.HandlerFailed, match=why):
            await person.forget()
    assert (await person.read(), await waiting(store)) == (ADDRESS, ["0", "1", "2"])
