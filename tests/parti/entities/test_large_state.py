"""A turn decodes only the changed parts of a large state, and still verifies every value."""

from __future__ import annotations

import contextlib
import gc
import tracemalloc
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, ClassVar
from zoneinfo import ZoneInfo

import pydantic
import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.kinds import kind_for
from parti.entities._model.values import copies
from parti.entities._model.values.kept import KEPT
from parti.entities.testing import Sandbox

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
COUNT = 100
KEPT_OUTSIDE: list[Any] = []


@dataclass
class Note:
    decoded: ClassVar[int] = 0
    text: str
    at: datetime = NOON

    def __post_init__(self) -> None:
        Note.decoded += 1


@dataclass
class Twins:
    left: list[int] = field(default_factory=list)
    right: list[int] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.right = self.left


class Account(pydantic.BaseModel):
    name: str = ""
    token: str = pydantic.Field("", exclude=True)


class Book(parti.Entity):
    notes: list[Note] = []
    by_name: dict[str, Note] = {}
    account: Account = Account()
    twins: Twins = Twins()
    counts: Counter[str] = Counter()

    async def fill(self) -> None:
        self.notes = [Note(f"{at:50}") for at in range(COUNT)]
        self.by_name = {str(at): Note(f"{at:50}") for at in range(COUNT)}

    async def run(self, change: str) -> str:
        CHANGES[change](self)
        return self._described()

    async def fail(self) -> None:
        self.notes[0].text = "changed"
        raise ValueError("as requested")

    @parti.shared
    async def described(self) -> str:
        return self._described()

    def _described(self) -> str:
        return repr((self.notes, self.by_name, vars(self.account), self.twins, self.counts))


CHANGES = {
    "nothing": lambda _: None,
    "append": lambda book: book.notes.append(Note("new")),
    "trim": lambda book: book.notes.pop(0),
    "reverse": lambda book: book.notes.reverse(),
    "edit": lambda book: setattr(book.notes[7], "text", "edited"),
    "put": lambda book: book.by_name.update(new=Note("new")),
    "count": lambda book: book.counts.update("a"),
    "twins": lambda book: book.twins.left.append(1),
    # The plain encoding of the next two is the same as before.
    "zone": lambda book: setattr(book.notes[3], "at", NOON.astimezone(ZoneInfo("Asia/Tokyo"))),
    "excluded": lambda book: setattr(book.account, "token", "secret"),
    "leak": lambda book: KEPT_OUTSIDE.append(book.notes),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("change", CHANGES)
async def test_a_change_is_what_the_next_call_and_the_next_owner_see(change):
    async with Sandbox(Book) as box:
        book = box.entity(Book, "k")
        await book.fill()
        await book.run("nothing")
        for _ in range(2):
            expected = await book.run(change)
            assert await book.described() == expected
        await box.move("k")
        assert await book.described() == expected


@pytest.mark.slow_cases
@pytest.mark.parametrize("change", ["nothing", "append", "trim", "reverse", "edit", "put", "count"])
async def test_unchanged_items_are_not_decoded_again(change):
    async with Sandbox(Book) as box:
        book = box.entity(Book, "k")
        await book.fill()
        await book.run("nothing")
        Note.decoded = 0
        await book.run(change)
        await book.described()
        assert Note.decoded <= 2


async def test_neither_a_failed_turn_nor_a_leaked_reference_changes_the_state():
    async with Sandbox(Book) as box:
        book = box.entity(Book, "k")
        await book.fill()
        before = await book.run("leak")
        KEPT_OUTSIDE.pop()[0].text = "changed"
        with pytest.raises(parti.HandlerFailed):
            await book.fail()
        assert await book.run("nothing") == before


class Drawing(parti.Entity):
    points: list[dict[str, int]] = []
    notes: parti.Log[list[Note]]

    async def draw(self, count: int) -> None:
        self.points = [{"x": x, "y": count} for x in range(count)]

    async def note(self) -> None:
        self.notes.append([Note(f"{at:50}") for at in range(COUNT)])
        await self.notes.read(0)


@pytest.fixture
def no_other_copies():
    """Forget the copies that the workers of earlier tests have left in this process."""
    for holder in [*KEPT._copies]:
        KEPT.drop(holder)


def traced_bytes() -> int:
    gc.collect()
    return tracemalloc.get_traced_memory()[0]


@pytest.mark.slow
@pytest.mark.usefixtures("no_other_copies")
async def test_copies_stay_within_their_memory_and_leave_with_their_entities(monkeypatch):
    monkeypatch.setattr(limits, "COPIES_BYTES_MAX", budget := 4 << 20)
    async with Sandbox(Drawing, partitions=1) as box:
        tracemalloc.start()
        try:
            for key in range(12):  # each has 40 kB saved, and 1 MB decoded
                await box.entity(Drawing, str(key)).draw(4_000)
            with_copies = traced_bytes()
            await box.move("0")
            assert KEPT.size_bytes == 0
            assert budget / 2 < with_copies - traced_bytes() < budget * 1.25
        finally:
            tracemalloc.stop()
        await box.entity(Drawing, "0").draw(4_000)
    assert KEPT.size_bytes == 0


@pytest.mark.usefixtures("no_other_copies")
async def test_the_size_of_a_copy_follows_its_state_and_entries_have_none():
    async with Sandbox(Drawing) as box:
        await box.entity(Drawing, "k").note()
        assert KEPT.size_bytes == 0
        await box.entity(Drawing, "k").draw(4_000)
        small = KEPT.size_bytes
        await box.entity(Drawing, "k").draw(16_000)
        assert 3 < KEPT.size_bytes / small < 5


@dataclass
class Owner:
    names: list[str] = field(default_factory=list)


class Stock(parti.Entity):
    """Its annotations are ordinary: built-in containers, scalars and a dataclass without hooks."""

    count: int = 0
    items: dict[str, int] = {}
    owner: Owner = Owner()
    shelves: dict[str, list[set[int]] | None] = {}
    times: list[datetime] = []
    extra: dict[str, Any] = {}

    async def fill(self) -> None:
        self.items = {f"{at:50}": 1 for at in range(copies.ORDINARY_BYTES_MIN // 50)}
        self.shelves, self.times, self.extra = {"a": [{1}], "b": None}, [NOON], {"a": 1}

    async def run(self, change: str, *, fail: bool = False) -> str:
        STOCK_CHANGES[change](self)
        if fail:
            raise parti.EntityError
        KEPT_OUTSIDE[:] = [self]
        return self._described()

    @parti.shared
    async def described(self, change: str = "nothing") -> str:
        STOCK_CHANGES[change](self)
        return self._described()

    @parti.shared
    async def follow(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield self.count

    def _described(self) -> str:
        return repr(vars(self))


STOCK_CHANGES = {
    "nothing": lambda _: None,
    "count": lambda stock: setattr(stock, "count", stock.count + 1),
    "put": lambda stock: stock.items.update({str(len(stock.items)): 2}),
    "nested": lambda stock: stock.shelves["a"][0].add(len(stock.shelves["a"][0]) + 1),
    "dataclass": lambda stock: stock.owner.names.append("new"),
    # The next two leave values that are not ordinary. The zone does not change the plain encoding.
    "any": lambda stock: stock.extra.setdefault("deep", []).append(1),
    "zone": lambda stock: stock.times.__setitem__(0, NOON.astimezone(ZoneInfo("Asia/Tokyo"))),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("change", STOCK_CHANGES)
async def test_ordinary_state_has_a_change_only_if_its_turn_succeeded(change):
    async with Sandbox(Stock) as box:
        stock = box.entity(Stock, change)
        await stock.fill()
        for _ in range(2):
            expected = await stock.run(change)
            STOCK_CHANGES[change](SimpleNamespace(**vars(KEPT_OUTSIDE.pop())))
            with pytest.raises(parti.EntityError):
                await stock.run(change, fail=True)
            with contextlib.suppress(parti.HandlerFailed):
                await stock.described(change)
            assert await stock.described() == expected
        await box.move(change)
        assert await stock.described() == expected


async def test_ordinary_state_is_decoded_once_for_all_turns_reads_and_followers(monkeypatch):
    async with Sandbox(Stock) as box:
        stock, codec, decoded = box.entity(Stock, "k"), kind_for(Stock).state, []
        await stock.fill()
        await box.move("k")
        decode = codec._decoded
        monkeypatch.setattr(codec, "_decoded", lambda state: decoded.append(1) or decode(state))
        async with contextlib.aclosing(aiter(stock.follow())) as counts:
            for count in range(3):
                assert await anext(counts) == count
                await stock.described()
                await stock.run("count")
        assert len(decoded) == 1
