"""Values of the standard library and generic models, whose names depend on Python's version.

`python -m tests.released.library URL SHAPES` stores each value under its own type and under `Any`:
in the state, a log, a receipt and a reminder. It also records the file of shapes.
"""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

import asyncio
import enum
import ipaddress as ip
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from http import HTTPMethod, HTTPStatus
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from typing import Any, Generic, Literal, NamedTuple, Optional, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
from typing_extensions import TypedDict

import parti
from parti.entities.testing import Sandbox, check_shapes

NOW = datetime(2026, 1, 1, tzinfo=UTC)
BERLIN = ZoneInfo("Europe/Berlin")
T, U = TypeVar("T"), TypeVar("U")


class Colour(enum.StrEnum):
    RED = "red"


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: Fraction
    y: Path


class Row(TypedDict):
    day: date


@dataclass
class File:
    path: Path
    tags: set[int] = field(default_factory=set)


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]


# The annotation and the value of each field.
FIELDS: dict[str, tuple[Any, Any]] = {
    "none": (Optional[int], None),  # noqa: UP045 - Python 3.14 merged the two spellings
    "either": (int | str, "1"),
    "literal": (Literal["a", 1], 1),
    "truth": (bool, True),
    "large": (int, 2**64 - 1),
    "infinite": (float, float("-inf")),
    "complex": (complex, 1.5 - 2j),
    "fraction": (Fraction, Fraction(1, 3)),
    "decimal": (Decimal, Decimal("1.10")),
    "text": (str, "é\0"),
    "bytes": (bytes, b"\0\xff"),
    "bytearray": (bytearray, bytearray(b"\1")),
    "uuid": (UUID, UUID(int=7)),
    "colour": (Colour, Colour.RED),
    "access": (Access, Access.READ | Access.WRITE),
    "status": (HTTPStatus, HTTPStatus.GONE),
    "method": (HTTPMethod, HTTPMethod.PUT),
    "date": (date, NOW.date()),
    "time": (time, time(2, 30, 0, 1)),
    "naive": (datetime, NOW.replace(tzinfo=None)),
    "offset": (datetime, NOW.replace(tzinfo=timezone(timedelta(hours=-3)))),
    "zoned": (datetime, datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=1)),
    "duration": (timedelta, timedelta(days=-1, microseconds=1)),
    "zone": (ZoneInfo, BERLIN),
    "path": (Path, Path("/srv/é.txt")),
    "pure_path": (PurePath, PurePath("a/b")),
    "posix_path": (PurePosixPath, PurePosixPath("../a")),
    "windows_path": (PureWindowsPath, PureWindowsPath("C:/a")),
    "address4": (ip.IPv4Address, ip.IPv4Address("192.0.2.1")),
    "address6": (ip.IPv6Address, ip.IPv6Address("2001:db8::1")),
    # Python 3.13 changed the text of this address.
    "mapped": (ip.IPv6Address, ip.IPv6Address("::ffff:192.0.2.1")),
    "network4": (ip.IPv4Network, ip.IPv4Network("192.0.2.0/24")),
    "network6": (ip.IPv6Network, ip.IPv6Network("2001:db8::/32")),
    "interface4": (ip.IPv4Interface, ip.IPv4Interface("192.0.2.1/24")),
    "interface6": (ip.IPv6Interface, ip.IPv6Interface("2001:db8::1/32")),
    "list": (list[Path], [Path("a")]),
    "tuple": (tuple[int, Path], (1, Path("a"))),
    "set": (set[Path], {Path("a")}),
    "frozenset": (frozenset[UUID], frozenset({UUID(int=1)})),
    "dict": (dict[Path, Decimal], {Path("a"): Decimal(1)}),
    "ordered": (OrderedDict[str, int], OrderedDict(b=1, a=2)),
    "counter": (Counter[str], Counter("aab")),
    "defaultdict": (defaultdict[str, list[int]], defaultdict(list, a=[1])),
    "deque": (deque[int], deque([1, 2], maxlen=3)),
    "named_tuple": (Point, Point(Fraction(1, 2), Path("a"))),
    "typed_dict": (Row, Row(day=NOW.date())),
    "dataclass": (File, File(Path("a"), {1})),
    "page": (Page[File], Page[File](items=[File(Path("a"))])),
    "pages": (Page[Page[int]], Page[Page[int]](items=[Page[int](items=[1])])),
}
Typed = make_dataclass("Typed", [(f"a_{name}", kind) for name, (kind, _) in FIELDS.items()])
Typed.__module__ = __name__
TYPED = Typed(*(value for _, value in FIELDS.values()))
UNTYPED = {name: value for name, (_, value) in FIELDS.items()}
OPEN_PAGE = Page[U](items=[1])


class Shelf(parti.Entity):
    rows: list[tuple[Typed, Any]] = []
    history: parti.Log[tuple[Typed, Any]]
    open_page: Page[U] | None = None

    async def put(self, typed: Typed, untyped: Any) -> tuple[Typed, Any]:
        await self.keep(typed, untyped)
        self.remind(Shelf.keep, typed, untyped, after=3_600)
        return typed, untyped

    async def keep(self, typed: Typed, untyped: Any) -> None:
        self.rows.append((typed, untyped))
        self.history.append((typed, untyped))
        self.open_page = self.open_page or OPEN_PAGE

    @parti.shared
    async def described(self) -> list[str]:
        """Describe the values here, so that no reply's conversion can repair or damage them."""
        return [*map(repr, [self.open_page, *self.rows, *await self.history.read(0)])]


async def write(url: str, shapes: str) -> None:
    check_shapes(shapes, Shelf, record=True)
    async with Sandbox(Shelf, store=url, now=NOW) as box:
        await box.entity(Shelf, "a", call_id="first").put(TYPED, UNTYPED)


if __name__ == "__main__":
    from tests.released import library  # readers know the classes under this name

    asyncio.run(library.write(*sys.argv[1:]))
