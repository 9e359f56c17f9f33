"""Each value of a table passes through each place where values travel, and arrives equal."""

import copy
import enum
import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Network
from pathlib import Path
from typing import Any, Generic, Literal, NamedTuple, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import dateutil.tz
import msgspec
import pydantic
import pytest

import parti
from parti.entities._model import saved_fields
from parti.entities.testing import Sandbox
from tests.parti.entities.generated import described
from tests.parti.entities.test_values import kind_of, loaded, pack, saved, unpack
from tests.parti_host.test_inspection import run

BERLIN = datetime(2030, 7, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))
DIGITS = "1250.123456789012345670"


class Reason(enum.Enum):
    LIMIT = "limit"


class Rate(enum.Enum):
    FULL = Decimal("0.19")


class Gain(float, enum.Enum):
    HALF = 0.5


class Size(enum.Enum):
    SMALL = (640, 480)


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True)
class Seat:
    row: int


@dataclass
class Price:
    amount: Decimal
    rate: Rate = Rate.FULL


@dataclass
class Meter:
    at: pydantic.AwareDatetime = BERLIN

    def __post_init__(self):
        self.count = 0


@attrs.define
class Wallet:
    _cents: int


class Point(NamedTuple):
    x: int
    y: Decimal


class Row(TypedDict):
    day: date


class Tagged(msgspec.Struct, tag=True, rename="camel"):
    first_name: str


class File(pydantic.BaseModel):
    data: bytes = b""
    token: pydantic.SecretStr | None = None
    home: Path = Path("/srv")


class Hash(pydantic.BaseModel):
    digest: bytes = pydantic.Field(min_length=3, max_length=3)


class Bill(pydantic.BaseModel):
    total: Decimal
    at: pydantic.AwareDatetime = BERLIN


class Photo(pydantic.BaseModel):
    size: Size


class Hidden(pydantic.BaseModel):
    key: str = pydantic.Field(exclude=True)


class Renamed(pydantic.BaseModel):
    user_id: int = pydantic.Field(serialization_alias="userId")


class Imported(pydantic.BaseModel):
    user_id: int = pydantic.Field(validation_alias="userId")


class Lowest(pydantic.BaseModel):
    price: float


class Board(pydantic.BaseModel):
    cells: dict[tuple[int, int], str]


class Grants(pydantic.BaseModel):
    users: dict[Access, int]


class Moments(pydantic.RootModel[list[datetime]]):
    pass


@attrs.define
class Stock:
    total: int
    free: int = attrs.Factory(lambda self: self.total, takes_self=True)


T = TypeVar("T")


@dataclass
class Page(Generic[T]):
    item: T


class Declined(parti.EntityError):
    pass


def counted():
    meter = Meter()
    meter.count = 4
    return meter


NOT_JSON = None  # JSON has no way to write the value
# The annotation, the value, and what a person types for it.
VALUES = {
    "int": (int, 2**63, str(2**63)),
    "float": (float, 0.1, "0.1"),
    "infinity": (float, float("inf"), NOT_JSON),
    "text": (str, "é😀", "é😀"),
    "bytes": (bytes, b"\xff", "/w=="),
    "literal": (Literal["a", 1], 1, "1"),
    "decimal": (Decimal, Decimal(DIGITS), DIGITS),
    "decimals": (dict[str, list[Decimal]], {"a": [Decimal("19.90")]}, '\ufeff{"a":\r\n [19.90]}'),
    "uuid": (UUID, UUID(int=7), str(UUID(int=7))),
    "date": (date, date(2030, 1, 1), "2030-01-01"),
    "time": (time, time(1, 2), "01:02:00"),
    "span": (timedelta, timedelta(days=1), "P1D"),
    "utc": (datetime, datetime(2030, 1, 1, tzinfo=UTC), "2030-01-01T00:00:00Z"),
    "zone": (datetime, BERLIN, NOT_JSON),
    "offset": (datetime, BERLIN.replace(tzinfo=timezone(timedelta(hours=2))), BERLIN.isoformat()),
    "path": (Path, Path("a/b"), "a/b"),
    "network": (IPv6Network, IPv6Network("::/64"), "::/64"),
    "fraction": (Fraction, Fraction(1, 3), "1/3"),
    "enum": (Reason, Reason.LIMIT, "limit"),
    "enum of decimals": (Rate, Rate.FULL, "0.19"),
    "enum of floats": (Gain, Gain.HALF, "0.5"),
    "enum of tuples": (Size, Size.SMALL, "[640, 480]"),
    "flags": (Access, Access.READ | Access.WRITE, "3"),
    "set": (frozenset[Seat], frozenset({Seat(1)}), '[{"row": 1}]'),
    "record keys": (dict[Seat, int], {Seat(1): 2}, NOT_JSON),
    "tuple keys": (dict[tuple[int, int], str], {(1, 2): "a"}, NOT_JSON),
    "deque": (deque[int], deque([1], 3), NOT_JSON),
    "counter": (Counter[str], Counter("aa"), '{"a": 2}'),
    "ordered": (OrderedDict[str, int], OrderedDict(b=1, a=2), '{"b": 1, "a": 2}'),
    "defaultdict": (dict[str, list[int]], defaultdict(list, a=[1]), NOT_JSON),
    "any": (Any, {"a": (Decimal(1), {Reason.LIMIT})}, NOT_JSON),
    "named tuple": (Point, Point(1, Decimal(DIGITS)), f"[1, {DIGITS}]"),
    "typed dict": (Row, {"day": date(2030, 1, 1)}, '{"day": "2030-01-01"}'),
    "dataclass": (Price, Price(Decimal(DIGITS)), f'{{"amount": {DIGITS}}}'),
    "union": (list[Seat | Price], [Price(Decimal(1)), Seat(1)], '[{"amount": 1}, {"row": 1}]'),
    "attribute": (Meter, counted(), NOT_JSON),
    "attrs": (Wallet, Wallet(1), '{"_cents": 1}'),
    "struct": (Tagged, Tagged("a"), '{"type": "Tagged", "firstName": "a"}'),
    "model": (Bill, Bill(total=Decimal(DIGITS)), f'{{"total": {DIGITS}}}'),
    "binary model": (File, File(data=b"\x89P\xff", token="made-up"), NOT_JSON),
    "binary of a length": (Hash, Hash(digest=b"\x89P\xff"), NOT_JSON),
    "enum in a model": (Photo, Photo(size=Size.SMALL), NOT_JSON),
    "alias for writing": (Renamed, Renamed(user_id=1), NOT_JSON),
    "alias for reading": (Imported, Imported(userId=1), NOT_JSON),
    "infinity in a model": (Lowest, Lowest(price=float("inf")), NOT_JSON),
    "tuple keys in a model": (Board, Board(cells={(1, 2): "a"}), NOT_JSON),
    "flag keys in a model": (Grants, Grants(users={Access.READ | Access.WRITE: 1}), NOT_JSON),
    "root model": (Moments, Moments([BERLIN]), NOT_JSON),
    "default from self": (Stock, Stock(3), '{"total": 3}'),
    "generic union": (Page[Seat] | Page[datetime], Page(BERLIN), NOT_JSON),
    "secret bytes": (pydantic.SecretBytes, pydantic.SecretBytes(b"\xff"), NOT_JSON),
    "excluded": (Hidden, Hidden(key="a"), '{"key": "a"}'),
    "aware": (pydantic.AwareDatetime, BERLIN, NOT_JSON),
    "past": (pydantic.PastDate, date(2020, 1, 1), "2020-01-01"),
    "positive": (pydantic.PositiveInt, 1, "1"),
    "any address": (pydantic.IPvAnyAddress, IPv4Address("127.0.0.1"), "127.0.0.1"),
    "url": (pydantic.HttpUrl, pydantic.HttpUrl("http://localhost/"), "http://localhost/"),
    "size": (pydantic.ByteSize, pydantic.ByteSize(5), "5"),
    "secret": (pydantic.SecretStr, pydantic.SecretStr("made-up"), "made-up"),
}


def classes(hint, value, arrive):
    """Return two versions of an entity class that reports each value which reaches it."""

    class Holder(parti.Entity):
        field: hint | None = None
        preset: hint = value
        entries: parti.Log[hint]

        async def put(self, given: hint) -> hint:
            arrive("argument", given)
            self.field = given
            self.entries.append(given)
            self.tell(Holder.got, self.key, "tell", given)
            self.remind(Holder.got, "reminder", given, after=60)
            return given

        async def got(self, place: str, given: hint) -> None:
            arrive(place, given)

        async def chunks(self) -> AsyncIterator[hint]:
            yield self.field

        async def refuse(self) -> None:
            error = Declined(self.field)
            error.detail = self.field
            raise error

        async def report(self, when: str) -> None:
            arrive(f"state {when}", self.field)
            arrive(f"default {when}", self.preset)
            arrive(f"entry {when}", *await self.entries.read(0))

        async def field_is(self, place: str) -> None:
            arrive(place, self.field)

    class Raised(Holder, name="Holder"):
        version = 2

    return Holder, Raised


async def command(box, *words):
    done = await run(box, *words)
    assert done.exit_code == 0, done.output
    return done.stdout


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", VALUES)
async def test_a_value_arrives_equal_in_every_place(name, monkeypatch, caplog):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    (hint, value, typed), arrived = VALUES[name], {}

    def arrive(place, found):
        arrived[place] = copy.deepcopy(found)

    holder, raised = classes(hint, value, arrive)
    async with Sandbox(holder, partitions=1) as box:
        entity = box.entity(holder, "k")
        arrive("result", await entity.put(value))
        arrive("chunk", *[chunk async for chunk in entity.chunks()])
        with pytest.raises((Declined, parti.HandlerFailed)) as error:
            await entity.refuse()
        if name == "record keys":  # an error has no annotation
            assert "an attribute of Declined cannot be sent: it has a dict with" in str(error.value)
        elif name == "size":  # without an annotation, a subclass of a scalar becomes its base
            assert error.value.args == (5,)
        else:
            arrive("error", *error.value.args)
            arrive("attribute of an error", error.value.detail)
        await box.restart()
        await entity.report("after a restart")
        await box.restart(raised)
        await box.advance(60)
        await entity.report("after a raised version")
        assert not [x.message for x in caplog.records if x.name == "parti.entities"]
        if typed is not NOT_JSON:
            await command(box, "call", "Holder", "typed", "got", "command line", typed)
            shown = json.loads(await command(box, "show", "Holder", "typed", "-o", "json"))
            assert shown["state"].keys() == {"field", "preset"}
            await command(
                box, "set", "Holder", "typed", "field", typed, "--revision", shown["revision"]
            )
            await box.restart()
            await box.entity(raised, "typed").field_is("repair")
    assert len(arrived.keys() - {"error", "attribute of an error"}) == 11 + 2 * bool(typed)
    expected = (value, repr(value), described(value))
    assert {
        x: one for x, one in arrived.items() if (one, repr(one), described(one)) != expected
    } == {}


def test_a_root_model_loads_with_the_attributes_that_release_0_4_saved():
    forms = saved_fields.split(saved(Moments, Moments([BERLIN])))["value"]
    node = unpack(forms.exact) | {"x": {"__pydantic_private__": None, "__pydantic_extra__": None}}
    data = saved_fields.joined({"value": forms._replace(exact=pack(node))})
    assert loaded(Moments, data) == Moments([BERLIN])


class PytzLike(tzinfo):
    """As in pytz, the object has the zone's name and one offset of that zone."""

    zone = "Europe/Berlin"

    def __init__(self, minutes):
        self.offset = timedelta(minutes=minutes)

    def utcoffset(self, _moment):
        return self.offset


@pytest.mark.parametrize(
    ("zone", "expected"),
    [
        (dateutil.tz.gettz("Europe/Berlin"), BERLIN.tzinfo),
        (PytzLike(120), BERLIN.tzinfo),
        (PytzLike(53), timezone(timedelta(minutes=53))),  # what pytz gives without `localize`
    ],
)
def test_a_zone_of_another_library_keeps_its_name_and_the_moment(zone, expected):
    found = loaded(datetime, saved(datetime, moment := BERLIN.replace(tzinfo=zone)))
    assert (found, found.tzinfo) == (moment, expected)


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (pydantic.AwareDatetime, BERLIN.replace(tzinfo=None), "timezone"),
        (Rate, Decimal("0.07"), "no member"),
        (Wallet, Wallet("many"), "Expected `int`"),
        (int, 2**64, "64"),
        (list[str], [pydantic.SecretStr("made-up")], "SecretStr"),
    ],
)
def test_a_refusal_names_the_field_and_the_reason(hint, value, reason):
    with pytest.raises(TypeError, match=rf"Box\.value.*{reason}"):
        saved(hint, value)


@pytest.mark.parametrize(
    ("default", "expected"),
    [(pydantic.Field("guest"), "guest"), (pydantic.Field(default_factory=lambda: "made"), "made")],
)
def test_a_field_of_pydantic_gives_its_default(default, expected):
    assert kind_of(str, default).state.defaults() == {"value": expected}


def test_the_constraints_of_a_default_are_reported_as_ignored(caplog):
    kind_of(str, pydantic.Field("guest", max_length=9))
    assert "Box.value are ignored" in caplog.text


@pytest.mark.parametrize("default", [pydantic.Field(), attrs.field(), msgspec.field(default="a")])
def test_the_description_of_a_field_is_never_its_value(default):
    with pytest.raises(TypeError, match=r"Box\.value"):
        kind_of(str, default)


def test_the_nulls_of_go_are_empty_values_unless_none_is_annotated():
    @dataclass
    class Inner:
        tags: list[str]
        seen: dict[str, int]
        data: bytes
        optional: list[int] | None

    data = b'{"value": [{"tags": null, "seen": null, "data": null, "optional": null}]}'
    assert loaded(list[Inner], data) == [Inner([], {}, b"", None)]
    assert loaded(set[int], b'{"value": null}') == set()
    with pytest.raises(TypeError, match=r"Box\.value"):
        loaded(int, b'{"value": null}')


@pytest.mark.slow
async def test_a_repair_of_an_older_version_refuses_a_number_that_it_would_round(monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    holder, raised = classes(Decimal, Decimal(1), lambda *_: None)
    async with Sandbox(holder, partitions=1) as box:
        await box.entity(holder, "k").got("", Decimal(1))
        await box.restart(raised)
        revision = json.loads(await command(box, "show", "Holder", "k", "-o", "json"))["revision"]
        with pytest.raises(AssertionError, match="would be rounded"):
            await command(box, "set", "Holder", "k", "field", DIGITS, "--revision", revision)
