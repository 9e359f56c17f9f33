"""When the texts that stand for the keys of a generic entity get their type, and when they stay."""

from contextlib import aclosing, asynccontextmanager
from datetime import date

import pytest

import parti
from parti.entities._model.release_0_8.keys import KeySurvey
from parti.entities._model.values.codec import warn_once
from parti.entities.testing import Sandbox
from tests.parti.entities.spellings.programs import HEAD, imported

pytestmark = pytest.mark.slow

DAY, TEXT, NEXT = date(2027, 3, 1), "2027-03-01", date(2027, 3, 2)
SOURCE = f"""{HEAD}
from collections.abc import AsyncIterator
DAY, TEXT, NEXT, NEXT_TEXT = date(2027, 3, 1), "2027-03-01", date(2027, 3, 2), "2027-03-02"
@dataclass
class Visit:
    day: date
class Event(TypedDict):
    day: date
class Base(parti.Entity, Generic[T, U]):
    rows: dict[T, int] = {{}}
    other: U | None = None
    log: parti.Log[T]
    named: parti.Map[str, T]
    async def run(self, code: str, key: T | None = None, row: U | None = None):
        exec(code)
        return repr((self.rows, self.other, key, row))
    async def keep(self, row: U) -> None:
        self.other = row
    @parti.shared
    async def read(self, key: T | None = None, row: U | None = None):
        return repr((self.rows, self.other, key, row))
    @parti.shared
    async def is_logged(self) -> bool:
        return [*self.rows] == await self.log.read(0)
    @parti.shared
    async def is_named(self) -> bool:
        return await self.named.get("a") in self.rows
    @parti.shared
    async def follow(self, key: T) -> AsyncIterator[int | None]:
        async for _ in self.changes():
            yield self.rows.get(key)
"""


@asynccontextmanager
async def shop(hints="date, int", body="pass"):
    with imported(f"{SOURCE}class Shop(Base[{hints}]):\n    {body}") as module:
        async with Sandbox(module.Shop, partitions=1) as box:
            yield box, box.entity(module.Shop, "a"), vars(module)


@pytest.mark.parametrize(
    ("hints", "key", "row"),
    [
        ("int, int", "n", "n"),
        ("date, str", "date.fromordinal(n)", "''"),
        ("int, Visit", "n", "Visit(DAY)"),
        ("int, Seat", "n", "Seat(row=n)"),
        ("date, tuple[date, int]", "date.fromordinal(n)", "(DAY, n)"),
        ("int, datetime", "n", "datetime(2027, 3, 1, tzinfo=ZoneInfo('Europe/Berlin'))"),
    ],
)
async def test_rows_that_are_as_annotated_are_visited_only_after_loading(
    hints, key, row, monkeypatch
):
    source = f"""{SOURCE}
class Table(parti.Entity, Generic[T, U]):
    rows: dict[T, U] = {{}}
    log: parti.Log[T]
    async def fill(self, count: int) -> None:
        self.rows = {{{key}: {row} for n in range(1, count)}}
        self.log.append(KEY)
    async def has(self, key: T) -> bool:
        return key in self.rows
    @parti.shared
    async def is_logged(self, key: T) -> bool:
        return key in await self.log.read(-1)
class Shop(Table[{hints}]):
    pass
KEY = (lambda n: {key})(7)
"""
    visited, visit = [], KeySurvey._typed
    monkeypatch.setattr(KeySurvey, "_typed", lambda *a, **k: visited.append(1) or visit(*a, **k))
    with imported(source) as module:
        async with Sandbox(module.Shop, partitions=1) as box:
            table = box.entity(module.Shop, "a")
            await table.fill(100)
            await box.move("a")
            assert await table.has(module.KEY)
            for count in (101, 1_000, 1_001):  # a large state is encoded in another way
                visited.clear()
                await table.fill(count)
                assert await table.has(module.KEY)
                assert await table.is_logged(module.KEY)
                assert len(visited) == 2  # the arguments


@pytest.mark.parametrize("count", [0, 1_000])
async def test_a_text_that_a_turn_stores_as_a_key_is_noticed_without_loading(count):
    async with shop() as (_, entity, _):
        await entity.run(f"self.rows = {{date.fromordinal(n + 1): n for n in range({count})}}")
        await entity.run("self.rows[NEXT] = 0")
        await entity.run("self.rows[TEXT] = 1")
        await entity.run("assert self.rows[key] == 1", DAY)


async def test_texts_in_a_log_or_a_map_get_the_type_that_the_keys_have_at_the_read():
    async with shop() as (_, entity, _):
        await entity.run("self.log.append(TEXT); self.named['a'] = TEXT")
        assert not await entity.is_logged()
        await entity.run("self.rows[DAY] = 1")
        assert await entity.is_logged()
        assert await entity.is_named()


@pytest.mark.parametrize(
    ("hints", "state", "given", "is_converted"),
    [
        ("date, int", "{TEXT: 1}, None", "TEXT, None", False),
        ("date, int", "{TEXT: 1}, None", "NEXT, None", True),
        ("date, int", "{NEXT: 1}, None", "TEXT, None", True),
        ("date, int", "{TEXT: 1, NEXT: 2}, None", "TEXT, None", False),
        ("date, int", "{TEXT: 1, NEXT: 2}, None", "NEXT, None", False),
        ("date, int", "{TEXT: 1, NEXT: 2}, None", "DAY, None", True),
        ("date, int", "{TEXT: 1, NEXT: 2}, None", "NEXT_TEXT, None", True),
        ("date, int", "{TEXT: 1, DAY: 2}, None", "TEXT, None", False),
        ("date, list[date]", "{TEXT: 1}, [DAY]", "None, None", True),
        ("date, set[date]", "{TEXT: 1}, {NEXT}", "None, None", False),
        ("date, date", "{TEXT: 1}, None", "TEXT, DAY", False),
        ("date, Visit", "{TEXT: 1}, Visit(DAY)", "None, Visit(DAY)", False),
        ("date, Visit", "{DAY: 1}, Visit(TEXT)", "None, None", True),
        ("date, Event", "{TEXT: 1}, None", "None, Event(day=DAY)", True),
        ("date, Event", "{TEXT: 1}, None", "None, Event(day=NEXT)", False),
        ("date, tuple[date, object]", "{TEXT: 1}, (TEXT, DAY)", "None, None", False),
        ("int, int", "{'5': 1}, 5", "None, 5", False),
        ("Decimal, int", "{7: 1, 'soon': 2}, None", "Decimal(7), None", False),
        ("Decimal, int", "{}, None", "'sNaN', None", False),
    ],
)
async def test_keys_are_converted_only_where_both_forms_meet(hints, state, given, is_converted):
    async with shop(hints) as (_, entity, names):
        await entity.run(f"self.rows, self.other = {state}")
        key, row = eval(given, names)
        typed = {"TEXT": DAY, "NEXT_TEXT": NEXT} if is_converted else {}
        expected = repr(eval(f"{state}, {given}", names | typed))
        assert await entity.read(key, row) == expected
        assert await entity.run("", key=key, row=row) == expected


async def test_only_a_turn_that_changes_the_state_saves_converted_keys(caplog):
    warn_once.cache_clear()
    async with shop() as (box, entity, _):
        with_texts = await entity.run("self.rows[TEXT] = 1; self.log.append(TEXT)")
        assert await entity.is_logged()
        assert "keys in Shop.rows" in caplog.text
        await entity.read(DAY)
        await entity.run("self.rows[key]", DAY)
        with pytest.raises(parti.HandlerFailed, match="ZeroDivisionError"):
            await entity.run("self.rows.pop(key) / 0", DAY)
        assert await entity.read() == with_texts
        await box.move("a")
        assert await entity.read() == with_texts
        await entity.run("self.rows[key] += 1", DAY)
        await box.move("a")
        assert await entity.read() == repr(({DAY: 2}, None, None, None))
        assert await entity.is_logged()


async def test_a_private_index_is_built_again_with_the_converted_keys(caplog):
    async with shop(body="def __init__(self): self._keys = {*self.rows}") as (_, entity, _):
        await entity.run("self.rows[key] = 1; self._keys.add(key)", TEXT)
        await entity.run("self._keys.remove(key)", DAY)
        await entity.run("assert not self._keys", DAY)
    assert "outside a turn" not in caplog.text


@pytest.mark.parametrize("key", [TEXT, DAY])
async def test_a_subscription_finds_its_row_before_and_after_the_conversion(key):
    async with shop() as (_, entity, _):
        await entity.run("self.rows[key] = 1", TEXT)
        async with aclosing(entity.follow(key)) as counts:
            assert await anext(counts) == 1
            for count, form in enumerate([TEXT, DAY, TEXT], 2):
                await entity.run("self.rows[key] += 1", form)
                assert await anext(counts) == count
