"""A validator refuses a turn of a generic entity as in release 0.9, but no record that is saved."""

import json
from contextlib import asynccontextmanager

import pytest

from parti.entities._model.kinds import kind_for
from parti.entities.testing import Sandbox
from tests.parti.entities.spellings.programs import HEAD, imported
from tests.parti.entities.spellings.refusals import CHECK, NOTES, STYLES, outcome

START = f"""{HEAD}{CHECK}
import dataclasses
LAX, strict = False, check
def check(cents): return cents if LAX else strict(cents)
"""
SOURCE = """
def account(cents):
    one = Account(cents=0)
    one.cents = cents
    return one
@dataclass
class Transfer:
    cents: int
@dataclass
class Customer:
    accounts: list[Account]
    limit: int = 0
    tags: set[int] = dataclasses.field(default_factory=set)
    def __post_init__(self): check(self.limit)
class Base(parti.Entity, Generic[T]):
    rows: dict[str, T] = {}
    closed: list[T] = []
    transfers: list[Transfer] = [Transfer(-2)]
    history: parti.Log[T]
    notes: str = ""
    async def run(self, code: str) -> None:
        exec(code)
    @parti.shared
    async def saved(self) -> str:
        return repr((self.rows, self.closed, await self.history.read(0)))
"""
MODEL = """
class Customer(pydantic.BaseModel):
    accounts: list[Account]
    limit: int = 0
    tags: set[int] = set()
    @pydantic.model_validator(mode="after")
    def _checked(self):
        check(self.limit)
        return self
"""
BUILT_WITHOUT_VALIDATORS = [style for style in STYLES if style != "struct"]


def bank(style, row="Account", more=""):
    return imported(f"{START}{STYLES[style]}{SOURCE}{more}class Bank(Base[{row}]): pass")


@asynccontextmanager
async def with_saved(module, code, size):
    """Yield an entity that has run this code without validators, and was loaded again."""
    async with Sandbox(module.Bank, partitions=1) as box:
        entity, module.LAX = box.entity(module.Bank, "a"), True
        await entity.run(f"self.notes = {NOTES[size]!r}; {code}")
        module.LAX = False
        await box.move("a")
        yield entity


async def check_turns(entity, turns):
    for code, expected in turns:
        before = await entity.saved()
        assert await outcome(entity.run(code)) == expected, code
        assert (await entity.saved() == before) == (expected != "None"), code


@pytest.mark.slow
@pytest.mark.parametrize("size", NOTES)
@pytest.mark.parametrize("style", BUILT_WITHOUT_VALIDATORS)
async def test_a_saved_row_blocks_no_turn_and_excuses_no_other_row(style, size):
    fill = "self.rows = {'old': account(-1), 'new': account(5)}; self.history.append(account(-1))"
    turns = [
        ("self.rows['new'].cents = 6", "None"),
        ("self.rows['new'].cents = -1", "Overdrawn"),  # although the saved row has these bytes
        ("self.rows['new'].cents = -2", "RuntimeError"),  # and a transfer has these
        ("self.rows['old'].cents, self.rows['new'].cents = 6, -2", "RuntimeError"),
        ("self.rows['old'].cents = -2", "None"),  # releases 0.8 and 0.10 could change it
        ("self.rows['old'].cents = -1", "None"),
        ("self.rows['renamed'] = self.rows.pop('old')", "None"),
        ("self.rows['more'] = {'cents': -2}", "RuntimeError"),
        ("self.history.extend([account(1), account(-2)])", "RuntimeError"),
        ("self.history.append(account(1))", "None"),
        ("self.closed.append(self.rows.pop('renamed'))", "None"),
        ("self.closed.insert(0, account(1))", "None"),
        ("self.closed[0].cents = -1", "Overdrawn"),
        ("self.history.append(self.closed.pop())", "None"),
        ("self.history.append(account(-1))", "Overdrawn"),
        ("self.rows['new'].cents = -1", "Overdrawn"),
    ]
    with bank(style) as module:
        async with with_saved(module, fill, size) as entity:
            await check_turns(entity, turns)


@pytest.mark.slow
@pytest.mark.parametrize("size", NOTES)
@pytest.mark.parametrize(
    ("style", "more"), [("dataclass", ""), ("model-validator", MODEL)], ids=["dataclass", "model"]
)
async def test_a_record_around_a_saved_one_may_change_and_is_validated(style, more, size):
    fill = "self.rows['a'] = Customer(accounts=[account(-1)])"
    turns = [
        ("self.rows['a'].accounts.append(account(1))", "None"),
        ("self.rows['a'].limit = 3", "None"),
        ("self.rows['a'].limit = -2", "RuntimeError"),
        ("self.rows['a'].accounts[1].cents = -1", "Overdrawn"),
    ]
    with bank(style, "Customer", more) as module:
        async with with_saved(module, fill, size) as entity:
            await check_turns(entity, turns)


@pytest.mark.slow
async def test_the_order_of_a_set_does_not_keep_a_saved_row_from_moving():
    fill = "self.rows['a'] = Customer([], -1, {0, 8})"
    with bank("dataclass", "Customer") as module:
        async with with_saved(module, fill, "small") as entity:
            move = "self.rows = {{'{}': one for one in self.rows.values()}}"
            for key, tags in (("b", [0, 8]), ("c", [8, 0])):  # they collide, so their order stays
                await entity.run(f"{move.format(key)}; self.rows[{key!r}].tags = set({tags})")


@pytest.mark.slow
async def test_a_validator_refuses_what_init_assigns_to_a_new_entity():
    more = "    def __init__(self): self.rows['a'] = account(-1)\n"
    with bank("dataclass", more=more) as module:
        async with Sandbox(module.Bank, partitions=1) as box:
            with pytest.raises(Exception, match="overdrawn"):
                await box.entity(module.Bank, "a").run("")


def test_a_validator_refuses_the_value_of_a_repair():
    with bank("dataclass") as module:
        kind = kind_for(module.Bank)
        assert kind.checked_field("closed", json.dumps([{"cents": 1}]).encode())
        with pytest.raises(module.Overdrawn):
            kind.checked_field("closed", json.dumps([{"cents": -1}]).encode())
