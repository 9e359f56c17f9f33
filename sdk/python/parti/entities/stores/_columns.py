"""Converts saved fields to the columns of SQLite's query tables.

No value makes it fail, because that would fail a turn. `_tables/fields.sql` has the same rules for
PostgreSQL.
"""

import json
import re
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec import Raw

from parti.entities._limits import COLUMN_BYTES_MAX, VERSION_MAX

# Whether a column has a value, or why not: "other" is a value that the column cannot hold.
Status = Literal["set", "null", "absent", "other"]
Copied = tuple[int, Sequence[Status]]  # a row's version, and the status of each column

ID_PREFIX: Final = "parti_table_"  # of a query table's triggers and other parts
DRAFT_PREFIX: Final = "parti_draft_"  # of its name while it is filled
WHOLE_VALUE: Final = "value"  # the field that shows an entry's value if that has no fields

_NUMBER: Final = re.compile(r"-?\d+(\.\d+)?([eE][-+]?\d{1,3})?", re.ASCII)
_NUMBER_MAX: Final = Decimal(repr(sys.float_info.max))
_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d([T ]([01]\d|2[0-3]):[0-5]\d(:[0-5]\d(\.\d{1,9})?)?"
    r"(Z|[-+](0\d|1[0-5])(:?[0-5]\d)?)?)?",
    re.ASCII,
)
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_NOT_TEXT: Final = re.compile(r"[\x00\ud800-\udfff]")
_MAP_TAGS: Final = frozenset({*range(0x80, 0x90), 0xDE, 0xDF})  # in MessagePack
_ERRORS: Final = (msgspec.DecodeError, ValueError, LookupError, OverflowError, RecursionError)


class Column(NamedTuple):
    """A column of a query table, which shows the first of its fields that a saved state has."""

    name: str
    fields: tuple[str, ...]
    type: str


class _Digits(str):
    """A JSON number as it was written."""

    __slots__ = ()


_json_fields: Final = json.JSONDecoder(parse_int=_Digits, parse_float=_Digits).decode
_msgpack_fields: Final = msgspec.msgpack.Decoder(dict[str, Raw]).decode
_scalar: Final = msgspec.msgpack.Decoder().decode


def quoted(name: str) -> str:
    """Quote a name for SQL."""
    return '"' + name.replace('"', '""') + '"'


def read_columns(
    version: int, data: bytes, columns: Sequence[Column], of_map: str = ""
) -> list[tuple[object, Status]]:
    """Return the value and status of each column of an entity's row, or of a map's."""
    try:
        if version > VERSION_MAX:  # an entity with logs
            data = msgspec.msgpack.decode(_msgpack_fields(data)["state"], type=bytes)
        data = data or b"{}"
        fields = _json_fields(data.decode()) if data[:1] == b"{" else _msgpack_fields(data)
        if of_map:
            fields = _fields_of_value(fields[of_map])
    except _ERRORS:
        return [(None, "other")] * len(columns)
    found: list[tuple[object, Status]] = []
    for _, names, wanted in columns:
        for name in names:
            if name in fields:
                found.append(_read(fields[name], wanted))
                break
        else:
            found.append((None, "absent"))
    return found


def _fields_of_value(value: Any) -> Any:
    """Return the fields of an entry's value. A value without fields is the field `value`."""
    if type(value) is Raw and memoryview(value)[0] in _MAP_TAGS:
        return _msgpack_fields(value)
    return value if type(value) is dict else {WHOLE_VALUE: value}


def _read(saved: Any, wanted: str) -> tuple[object, Status]:
    try:
        if (value := _scalar(saved) if type(saved) is Raw else saved) is None:
            return None, "null"
        value = TYPES[wanted](value)
    except _ERRORS:
        value = None
    return value, "other" if value is None else "set"


def _text(value: object) -> str | None:
    return _NOT_TEXT.sub("\ufffd", value) if type(value) is str else None


def _number(value: object) -> float | None:
    text = str(value) if isinstance(value, str | int | float) else ""
    if len(text) > COLUMN_BYTES_MAX or not _NUMBER.fullmatch(text):
        return None
    number = Decimal(text)
    if -(1 << 63) <= number < 1 << 63 and number == int(number):
        return int(number)
    return float(number) if number.copy_abs() <= _NUMBER_MAX else None


def _time(value: object) -> str | None:
    """Return a time in UTC, written as SQLite's `current_timestamp` is."""
    if type(value) is str and _TIME.fullmatch(value):
        value = datetime.fromisoformat(value)
    if not isinstance(value, datetime):
        return None
    return (value.astimezone(UTC) if value.tzinfo else value).replace(tzinfo=None).isoformat(" ")


def _date(value: object) -> str | None:
    """Return a date. A time has none, because that depends on a zone which may not be saved."""
    is_date = type(value) is str and _DATE.fullmatch(value)
    return date.fromisoformat(str(value)).isoformat() if is_date else None


def _bool(value: object) -> bool | None:
    return value if type(value) is bool else None


TYPES: Final[dict[str, Callable[[object], object]]] = {
    "text": _text,
    "number": _number,
    "time": _time,
    "date": _date,
    "bool": _bool,
}
