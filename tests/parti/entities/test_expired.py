"""A record that was saved in its plain form still loads if its validator now rejects it."""

import itertools

import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.plain import pack
from parti.entities.testing import Sandbox
from tests.parti.entities.validated import book

ERRORS = ("Refused", "ValueError", "AssertionError")
MORE = """
class Ticket(pydantic.BaseModel):
    x: int
    @pydantic.field_validator("x")
    @classmethod
    def _checked(cls, x): return check(Deposit(x=x)).x
@dataclass
class Labelled:
    x: int
    def __post_init__(self):
        self._label = str(self.x)
        check(Deposit(x=self.x))
@dataclass
class Wallet:
    parts: list[Deposit]
class Purse(pydantic.BaseModel, arbitrary_types_allowed=True):
    parts: list[Deposit]
"""
# For each subject: the annotation, a value, and the way from that value to its record.
SUBJECTS = {
    "record": ("Deposit", "Deposit(x=7)", ""),
    "optional": ("Deposit | None", "Deposit(x=7)", ""),
    "in a list": ("list[Deposit]", "[Deposit(x=7)]", "[0]"),
    "in a dataclass": ("Wallet", "Wallet([Deposit(x=7)])", ".parts[0]"),
    "in a model": ("Purse", "Purse(parts=[Deposit(x=7)])", ".parts[0]"),
    "field validator": ("Ticket", "Ticket(x=7)", ""),
    "with an attribute": ("Labelled", "Labelled(x=7)", ""),
}
CASES = [
    *itertools.product(SUBJECTS, ("dataclass", "model"), ERRORS),
    *itertools.product(["record"], ["attrs"], ERRORS),
]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("subject", "style", "error"), CASES)
async def test_an_expired_record_loads_and_an_invalid_edit_is_rejected(subject, style, error):
    hint, value, way = SUBJECTS[subject]
    with book(hint, style, error, more=MORE) as module:
        expected = repr(eval(value, vars(module)))
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run(f"self.rows['a'] = {value}; self.history.append({value})")
            await one.run(f"self.remind(Book.take, {value}, after=60)")
            module.EXPIRED.append(7)
            await box.restart()
            assert await one.saved() == [expected, expected, ""]
            await box.advance(61)
            with pytest.raises((parti.HandlerFailed, module.Refused), match="refused"):
                await one.run(f"self.rows['a']{way}.x = 0")
            await one.run("self.notes = 'x' * 5_000")  # a large state is encoded in another way
            await box.restart()
            await one.run("self.notes += '.'")
            assert await one.saved() == [expected] * 3
            await one.run("self.rows.clear()")
            assert await one.saved() == [expected] * 2


PRICED = """
def priced(record):
    record._price = 2 * check(Deposit(x=record.x)).x
    return record
@dataclass
class PostInit:
    x: int
    _price = 0
    def __post_init__(self): priced(self)
class Model(pydantic.BaseModel):
    x: int
    _price: int = 0
class ModelPostInit(Model):
    def model_post_init(self, _): priced(self)
class Validator(Model):
    @pydantic.model_validator(mode="after")
    def _priced(self): return priced(self)
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("error", ["OSError", "KeyError", "RuntimeError"])
@pytest.mark.parametrize("hook", ["PostInit", "ModelPostInit", "Validator"])
async def test_a_hook_that_fails_for_a_while_leaves_no_incomplete_record(hook, error):
    with book(hook, "dataclass", error, more=PRICED) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run(f"self.rows['a'] = {hook}(x=7)")
            module.EXPIRED.append(7)
            await box.restart()
            with pytest.raises(parti.PartiError, match="refused"):
                await one.run("self.got = str(self.rows['a']._price)")
            module.EXPIRED.clear()
            await one.run("self.got = str(self.rows['a']._price)")
            assert (await one.saved())[-1] == "14"


MIXED = """
class Shelf(parti.Entity, Generic[T]):
    pairs: list[tuple[T, Deposit]] = []
class Pairs(Shelf[Deposit]): pass
"""


def test_a_generic_entity_keeps_the_dict_of_release_0_8_and_loads_its_other_records():
    def loaded(cls, **fields):
        kind = kind_for(cls)
        return repr(kind.state.decode(kind.restored(1, pack(fields))[0])[next(iter(fields))])

    with book("Deposit", generic=True, more=MIXED) as module:
        assert loaded(module.Book, rows={"a": {"x": -1}}) == "{'a': {'x': -1}}"
        pairs = loaded(module.Pairs, pairs=[[{"x": 1}, {"x": -1}]])
        assert pairs == "[(Deposit(x=1), Deposit(x=-1))]"
