"""Validators accept the valid records whose plain form they refuse, and refuse the invalid ones."""

import itertools

import msgspec
import pytest

import parti
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.verdicts import Judge
from parti.entities.testing import Sandbox
from tests.parti.entities.validated import STYLES, SUBJECTS, book

ERRORS = ("Refused", "ValueError")
LARGE = "self.notes = 'x' * 5_000"  # a large state is encoded in another way


async def is_served(function, argument, cause="refused"):
    try:
        await function(argument)
    except (parti.PartiError, parti.EntityError, TypeError) as error:
        if cause not in str(error):
            raise
        return False
    return True


def own_verdict(module, record):
    try:
        module.check(record)
    except module.Refused, ValueError:
        return False
    return True


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("subject", "style", "error", "entity"),
    [*itertools.product(SUBJECTS, STYLES, ERRORS, ("plain", "generic"))],
)
async def test_the_verdict_is_the_validators_own(subject, style, error, entity):
    hint, valid, wrong = SUBJECTS[subject]
    with book(hint, style, error, generic=entity == "generic") as module:
        # The manual's limits: a generic entity keeps these, unless a struct cannot be created.
        keeps_arguments = entity == "generic" and style != "struct"
        keeps_rows = keeps_arguments and error == "ValueError"
        # As in all releases, a state also keeps an attrs class with a time after a ValueError.
        keeps_state = (style, error) == ("attrs", "ValueError") and "at(10)" in valid
        async with Sandbox(module.Book, partitions=1) as box:
            saved = {}
            for code in (valid, f"changed({valid}, {wrong})"):
                record = eval(code, vars(module))
                verdict = own_verdict(module, record)
                assert verdict == (code == valid)
                for key, turn in {
                    "state": f"self.rows['a'] = {code}",
                    "large": f"self.rows['a'] = {code}",
                    "entry": f"self.history.append({code})",
                }.items():
                    one = box.entity(module.Book, key)
                    await one.run(LARGE if key == "large" else "")
                    is_saved = verdict or keeps_rows or (keeps_state and key != "entry")
                    assert await is_served(one.run, turn) == is_saved, turn
                    if is_saved:
                        saved[key] = repr(record)
                if verdict:
                    assert repr(await one.echo(record)) == repr(record)
                else:
                    assert await is_served(one.take, record) == keeps_arguments
            await box.restart()
            for key, expected in saved.items():
                await box.entity(module.Book, key).run("self.notes += '.'")
                assert (await box.entity(module.Book, key).saved())[-2] == expected


@pytest.mark.slow_cases
@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("style", ["dataclass", "model"])
@pytest.mark.parametrize("subject", ["zone", "subclass", "nested"])
async def test_an_expired_record_loads_blocks_no_turn_and_excuses_no_other(subject, style, error):
    hint, valid, wrong = SUBJECTS[subject]
    with book(hint, style, error) as module:
        record = eval(valid, vars(module))
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run(f"self.rows['a'] = {valid}; self.history.append({valid})")
            await one.run(f"self.remind(Book.take, {valid}, after=60)")
            module.EXPIRED.append(record.x)
            await box.restart()
            await box.advance(61)
            assert not await is_served(one.run, f"self.rows['a'].x = {wrong}")
            assert await one.saved() == [repr(record)] * 3


@pytest.mark.slow_cases
@pytest.mark.parametrize(("error", "generic"), [*((x, False) for x in ERRORS), ("Refused", True)])
async def test_a_valid_record_does_not_excuse_its_instant_in_another_zone(error, generic):
    with book("Appointment", error=error, generic=generic) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run("self.rows['a'] = Appointment(at(10))")
            assert not await is_served(one.run, "self.rows['a'].x = at(10).astimezone(UTC)")


CONSTRAINED = """
@dataclass
class Visit:
    first: Appointment
    x: Annotated[int, msgspec.Meta(gt=0)] = 1
class Slot(TypedDict):
    first: Appointment
    x: Literal[1]
@dataclass
class Seat:
    x: pydantic.PositiveInt = 1
class Room(pydantic.BaseModel):
    x: pydantic.PositiveInt = 1
class Day(pydantic.BaseModel):
    first: Appointment
    seat: Seat = Seat()
    rooms: list[Room] = [Room()]
    x: pydantic.PositiveInt = 1
@dataclass
class Stamped:
    first: Appointment
    x: list[int]
    def __post_init__(self): self.x.append(1)
class Early(pydantic.BaseModel):
    parts: list["Late"]
class Late(Room): pass
Bound = TypeVar("Bound", bound=Room)
class Floor(pydantic.BaseModel, Generic[Bound]):
    room: Bound
class Open(pydantic.BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, Room]
@pydantic.dataclasses.dataclass
class Desk:
    x: int = pydantic.Field(1, gt=0, alias="number")
class Office(pydantic.BaseModel):
    desk: Desk
@dataclass
class Box(Generic[T]):
    item: T
@dataclass
class Crate(Box[T]): pass
class Signed(pydantic.BaseModel):
    first: Appointment
    x: Any
    def model_post_init(self, _): self.x.append(1)
class Either(pydantic.BaseModel):
    parts: list[int] | list[Room]
Name = Annotated[str, msgspec.Meta(min_length=1)]
Several = Annotated[list[Appointment], msgspec.Meta(min_length=2)]
def ten(): return Appointment(at(10))
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("hint", "valid", "edit", "cause"),
    [
        ("Visit", "Visit(ten())", "row.x = 0", ">= 1"),
        ("Slot", "Slot(first=ten(), x=1)", "row['x'] = 2", "2"),
        ("Slot", "Slot(first=ten(), x=1)", "del row['x']", ""),
        ("tuple[Appointment, int]", "(ten(), 1)", "row = row[:1]", ""),
        ("Annotated[list[Appointment], msgspec.Meta(max_length=1)]", "[ten()]", "row *= 2", ""),
        ("Day", "Day(first=ten())", "row.x = 0", "greater than 0"),
        ("Day", "Day(first=ten())", "row.seat.x = 0", "greater than 0"),
        ("Day", "Day(first=ten())", "row.rooms[0].x = 0", "greater than 0"),
        ("Day", "Day(first=ten())", "row.first.x = at(3)", "refused"),
        ("pydantic.BaseModel", "Room()", "row.x = 0", "greater than 0"),
        ("Early", "Early(parts=[Late()])", "row.parts[0].x = 0", "greater than 0"),
        ("Floor", "Floor(room=Room())", "row.room.x = 0", "greater than 0"),
        ("Open", "Open(room=Room())", "row.room.x = 0", "greater than 0"),
        ("Office", "Office(desk=Desk())", "row.desk.x = 0", "greater than 0"),
        ("Box[Appointment]", "Crate(ten())", "row.item.x = at(3)", "refused"),
        ("Either", "Either(parts=[Room()])", "row.parts[0].x = 0", "greater than 0"),
        ("dict[Name, Appointment]", "{'a': ten()}", "row[''] = ten()", ">= 1"),
        ("Several", "[ten(), ten()]", "row.pop()", ""),
        ("Signed", "Signed(first=ten(), x=[])", "row.first.x = at(3)", "refused"),
        ("Stamped", "Stamped(ten(), [])", "row.first.x = at(3)", "refused"),
    ],
)
async def test_constraints_beside_such_a_record_still_hold(hint, valid, edit, cause):
    with book(hint, more=CONSTRAINED) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run(f"self.rows['a'] = {valid}")
            turn = f"row = self.rows['a']; {edit}; self.rows['a'] = row"
            assert not await is_served(one.run, turn, cause)
            await box.restart()
            assert await one.saved() == [repr(eval(valid, vars(module))), ""]


@pytest.mark.slow
async def test_an_expired_record_excuses_no_constraint_of_the_model_around_it():
    with book("Day", more=CONSTRAINED) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run("self.rows['a'] = Day(first=ten())")
            module.EXPIRED.append(module.at(10))
            await one.run("self.rows['a'].x = 2")
            assert not await is_served(one.run, "self.rows['a'].x = 0", "greater than 0")


def test_a_valid_record_excuses_no_dict_in_place_of_the_record_around_it():
    with book("Stamped", more=CONSTRAINED) as module:
        assert Judge().verdict({"first": module.ten()}, module.Stamped).refused


def test_the_receiver_judges_an_exact_form_itself():
    with book("Appointment", error="ValueError") as module:
        codec = Codec(module.Appointment, "row")
        sent = codec.send(module.Appointment(module.at(10)), checked=True)
        module.EXPIRED.append(module.at(10))
        with pytest.raises(msgspec.ValidationError, match="refused"):
            codec.receive(*sent, msgpack=True)


def test_a_saved_model_must_still_have_its_types():
    with book("Around", "model") as module:
        row = module.changed(module.Around(parts=[module.Appointment(x=module.at(10))]), None)
        with pytest.raises(msgspec.ValidationError, match="int"):
            Codec(module.Around, "row").forms(row, accepted=None)


PARSED = """
@dataclass
class Parsed:
    x: Any
    def __post_init__(self):
        self.x = datetime.fromisoformat(self.x)
        if self.x.year < 2030:
            raise Refused("refused")
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("generic", [False, True])
async def test_a_hook_that_takes_only_plain_values_still_judges_those(generic):
    with book("tuple[Appointment, Parsed]", generic=generic, more=PARSED) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            one = box.entity(module.Book, "a")
            await one.run("self.rows['a'] = Appointment(at(10)), Parsed('2030-01-01')")
            assert not await is_served(one.run, "self.rows['a'][1].x = datetime(2020, 1, 1)")


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("hint", "row"),
    [("Any", "changed(Deposit(1), 0)"), ("Deposit | Withdrawal", "changed(Withdrawal(-1), 1)")],
)
async def test_a_record_whose_plain_form_is_valid_is_saved_as_in_all_releases(hint, row):
    with book(hint) as module:
        async with Sandbox(module.Book, partitions=1) as box:
            await box.entity(module.Book, "a").run(f"self.rows['a'] = {row}")
            await box.restart()
            assert (await box.entity(module.Book, "a").saved())[0] == repr(eval(row, vars(module)))
