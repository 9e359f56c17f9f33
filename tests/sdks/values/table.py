"""The values that pass between Python, TypeScript and Go, as each language writes them."""

import math
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from typing import Any, Final
from zoneinfo import ZoneInfo

LANGUAGES: Final = ("python", "typescript", "go")
ABSENT: Final = object()


@dataclass(frozen=True)
class Row:
    """One value. A language that cannot write it has `ABSENT`, and must refuse it."""

    name: str
    hint: Any
    python: Any
    typescript: Any
    go_type: str
    go: Any
    among: tuple[str, ...] = LANGUAGES  # between these it must arrive; otherwise it may be refused
    untyped: tuple[str, ...] | None = None  # the same for an error's argument, which has no type

    def must_arrive(self, place: str, sender: str, receiver: str) -> bool:
        among = self.untyped if place == "error" and self.untyped is not None else self.among
        return sender in among and receiver in among

    def exists_in(self, language: str) -> bool:
        return getattr(self, language) is not ABSENT


@dataclass
class Point:
    x: int
    tags: list[str] | None = None


def _integer(name: str, value: int, go_type: str = "int64") -> Row:
    go = f"{go_type}({value})"
    if abs(value) < 2**53:
        return Row(name, int, value, str(value), go_type, go)
    return Row(name, int, value, ABSENT, go_type, go, ("python", "go"))


def _float(name: str, literal: str) -> Row:
    return Row(name, float, float(literal), literal, "float64", f"float64({literal})")


def _text(name: str, value: str) -> Row:
    literal = (
        '"'
        + "".join(x if x.isprintable() and x not in '"\\' else f"\\u{ord(x):04x}" for x in value)
        + '"'
    )
    return Row(name, str, value, literal, "string", literal)


def _moment(name: str, value: datetime, text: str, go_zone: str, among: tuple[str, ...]) -> Row:
    go = f"time.Date(2027, 3, 27, 9, 0, 0, {value.microsecond * 1000}, {go_zone})"
    return Row(name, datetime, value, f'"{text}"', "time.Time", go, among)


_NINE = datetime(2027, 3, 27, 9, tzinfo=UTC)
_INDIA = timezone(timedelta(hours=5, minutes=30))
_PYTHON = ("python",)

ROWS: Final = (
    _integer("Zero", 0),
    _integer("Negative", -7),
    _integer("LargestSafe", 2**53 - 1),
    _integer("SmallestSafe", 1 - 2**53),
    _integer("FirstUnsafe", 2**53 + 1),
    _integer("PowerOfTwo", 2**62),
    _integer("LargestInt64", 2**63 - 1),
    _integer("SmallestInt64", -(2**63)),
    _integer("LargestUint64", 2**64 - 1, "uint64"),
    Row("Beyond64Bits", int, 2**70 + 1, ABSENT, "*big.Int", f'integer("{2**70 + 1}")', ("go",), ()),
    Row("BeyondInt32", int, 2**31, str(2**31), "int32", ABSENT, ("python", "typescript")),
    _float("Tenth", "0.1"),
    _float("WholeFloat", "3.0"),
    _float("LargeWholeFloat", "1.2345678901234567e18"),
    _float("FloatBeyond64Bits", "1e20"),
    _float("FirstExponent", "1e21"),
    _float("LargestFloat", "1.7976931348623157e308"),
    _float("SmallestFloat", "5e-324"),
    Row("BeyondFloat32", float, 0.123456789012, "0.123456789012", "float32", ABSENT, LANGUAGES[:2]),
    Row("NotANumber", float, math.nan, "NaN", "float64", "math.NaN()", _PYTHON),
    Row("Infinity", float, math.inf, "Infinity", "float64", "math.Inf(1)", _PYTHON),
    Row("False", bool, False, "false", "bool", "false"),
    Row("Null", int | None, None, "null", "*int", "nil"),
    Row("NullForANumber", int | None, None, "null", "int", ABSENT, ("python", "typescript")),
    _text("EmptyText", ""),
    _text("Text", 'é "\\/<&>\x00\n\u2028🍎'),
    _text("Digits", "9007199254740993"),
    Row("LoneSurrogate", str, "\ud800", '"\\ud800"', "string", '"\\xed\\xa0\\x80"', ()),
    Row("Bytes", bytes, b"\x00\xff", '"AP8="', "[]byte", "[]byte{0, 255}"),
    Row("EmptyBytes", bytes, b"", '""', "[]byte", "[]byte{}"),
    _moment(
        "Time", _NINE.replace(microsecond=1), "2027-03-27T09:00:00.000001Z", "time.UTC", LANGUAGES
    ),
    _moment(
        "Offset",
        _NINE.replace(tzinfo=_INDIA),
        "2027-03-27T09:00:00+05:30",
        'time.FixedZone("", 19800)',
        ("typescript", "go"),
    ),
    _moment(
        "Zone",
        _NINE.replace(tzinfo=ZoneInfo("Europe/Berlin")),
        "2027-03-27T09:00:00+01:00",
        'zone("Europe/Berlin")',
        ("typescript",),
    ),
    Row(
        "Nanoseconds",
        datetime,
        ABSENT,
        '"2027-03-27T09:00:00.000000001Z"',
        "time.Time",
        "time.Date(2027, 3, 27, 9, 0, 0, 1, time.UTC)",
        ("typescript", "go"),
    ),
    Row("EmptyList", list[int], [], "[]", "[]int", "[]int{}"),
    Row("MissingList", list[int] | None, None, "null", "[]int", "nil"),
    Row("MissingListForAList", list[int], ABSENT, "null", "[]int", "nil", ("typescript", "go")),
    Row("EmptyMap", dict[str, int], {}, "{}", "map[string]int", "map[string]int{}"),
    Row("MissingMap", dict[str, int] | None, None, "null", "map[string]int", "nil"),
    Row("ListWithNull", list[str | None], [None], "[null]", "[]*string", "[]*string{nil}"),
    Row("ShortList", list[int], [1], "[1]", "[2]int", ABSENT, ("python", "typescript")),
    Row(
        "NumberKeys",
        dict[int, str],
        {1: "a"},
        '{ 1: "a" }',
        "map[int]string",
        'map[int]string{1: "a"}',
    ),
    Row(
        "OddKeys",
        dict[str, int],
        {"": 1, "__proto__": 2},
        '{ "": 1, ["__proto__"]: 2 }',
        "map[string]int",
        'map[string]int{"": 1, "__proto__": 2}',
    ),
    Row(
        "Records",
        list[Point],
        [Point(1, []), Point(2)],
        "[{ x: 1, tags: [] }, { x: 2, tags: null }]",
        "[]Point",
        "[]Point{{1, []string{}}, {2, nil}}",
    ),
    Row(
        "Untyped",
        Any,
        {"a": [1.5, None, True, "b", {}]},
        '{ a: [1.5, null, true, "b", {}] }',
        "any",
        'map[string]any{"a": []any{1.5, nil, true, "b", map[string]any{}}}',
    ),
    Row(
        "UntypedLargeFloat",
        Any,
        [1.2345678901234567e18],
        "[1.2345678901234567e18]",
        "any",
        "[]any{1.2345678901234567e18}",
    ),
    Row("UntypedLargeInteger", Any, [2**53 + 1], ABSENT, "any", ABSENT, _PYTHON),
    Row("MaskedText", str, "t-17", '"t-17"', "Token", 'Token("t-17")', ("python", "typescript")),
)
