"""Lists of items in files: a name on each line, a table with a header, or JSON.

Where a file could mean two things it is refused: a wrong guess would add thousands of wrong items.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from parti_common.formats.items import ItemSpec, check_name, value_of
from parti_common.text.quantities import UnclearNumberError, read_quantity
from parti_common.text.user_input import bare, trimmed

_SEPARATORS: Final = "\t;,|"
_COLUMNS: Final = frozenset({"name", "weight", "data"})
_LISTED: Final = frozenset({"partition", "owner"})  # what `parti items list` adds
_PREAMBLE: Final = re.compile(r'\A(?:"?sep=."?|#TYPE .*)$', re.MULTILINE)  # Excel, PowerShell
_QUOTED_CELL: Final = re.compile(r'"((?:[^"]|"")+)"')
_RULE: Final = re.compile(r"(?::?-{3,}:?)?")  # a cell below the header of a Markdown table
_SUMS: Final = frozenset({"total", "grand total", "sum"})

_Warn = Callable[[str], None]
_Rows = Iterator[tuple[str, Any]]  # where each stands, and its fields


def read_items(
    text: str, weight: int = 1, data: Any = None, warn: _Warn = lambda _text: None
) -> list[ItemSpec]:
    """Read all items; `weight` and `data` are for those that name none. Raises ValueError."""
    found: dict[str, ItemSpec] = {}
    for where, fields in _rows(_PREAMBLE.sub("", text), warn):
        try:
            item = _item(fields if isinstance(fields, dict) else {"name": fields}, weight, data)
        except ValueError as error:
            raise ValueError(f"{where}: {error}") from None
        if found.setdefault(item.name, item) != item:
            raise ValueError(f"{where}: {item.name!r} is listed before with other values")
    items = list(found.values())
    if items and _is_sum(items[-1], items[:-1]):
        warn(f"{items[-1].name!r} counts as an item, but looks like a row of sums")
    return items


def read_json(text: str, where: str) -> Any:
    """Read JSON. Raises ValueError, which begins with `where`."""
    try:
        return json.loads(text, object_pairs_hook=_unambiguous)
    except (json.JSONDecodeError, RecursionError) as error:
        raise ValueError(f"{where} is not JSON: {error}") from None
    except ValueError as error:
        raise ValueError(f"{where}: {error}") from None


def _unambiguous(pairs: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for name, value in pairs:
        if name in fields and fields[name] != value:
            raise ValueError(f"{name!r} is given twice, with different values")
        fields[name] = value
    return fields


def _is_sum(last: ItemSpec, others: list[ItemSpec]) -> bool:
    return last.name.lower() in _SUMS and last.weight == sum(item.weight for item in others)


def _rows(text: str, warn: _Warn) -> _Rows:
    text = _without_opening_comments(text)
    lines = [
        (f"line {number}", trimmed(line))
        for number, line in enumerate(text.split("\n"), 1)
        if trimmed(line)
    ]
    first = lines[0][1] if lines else ""
    if first.startswith("["):
        return ((f"entry {at}", one) for at, one in enumerate(read_json(text, "the list"), 1))
    if first == "{":
        return iter([(lines[0][0], read_json(text, "the object"))])
    if first.startswith("{"):
        return ((where, read_json(line, where)) for where, line in lines)
    if _is_laid_out(first, lines[1][1] if len(lines) > 1 else ""):
        raise ValueError(
            f"{lines[0][0]} begins a table that is laid out with spaces: save it as CSV or JSON, "
            "as `parti items list -o json` does"
        )
    for separator in _SEPARATORS:
        if "name" in (bare(title).lower() for title in first.split(separator)):
            return _table(text, separator, warn)
    return _names(lines)


def _is_comment(line: str) -> bool:
    return line == "#" or line.startswith("# ")


def _without_opening_comments(text: str) -> str:
    """Empty rows of a sheet go too. The other lines keep their numbers."""
    lines = text.split("\n")
    for at, line in enumerate(map(trimmed, lines)):
        if line.strip(_SEPARATORS) and not _is_comment(line):
            return "\n" * at + "\n".join(lines[at:])
    return ""


def _is_laid_out(first: str, second: str) -> bool:
    """Whether a table for people begins so: our own titles, or underlined ones of PowerShell."""
    titles = set(first.lower().split(" ")) - {""}
    underlined = "----" in second and not second.strip("- ")
    return "name" in titles and (underlined or {"name"} < titles <= _COLUMNS | _LISTED)


def _names(lines: list[tuple[str, str]]) -> _Rows:
    for where, line in lines:
        if _is_comment(line) or line == '""':
            continue
        if line.startswith("- name: "):
            raise ValueError(f"{where} seems to be YAML: save the list as CSV or JSON")
        if cell := _QUOTED_CELL.fullmatch(line):
            yield where, trimmed(cell[1].replace('""', '"'))
            continue
        if bare(line) == line and any(separator in line for separator in _SEPARATORS):
            raise ValueError(
                f"{where} seems to have columns: begin the file with a header such as "
                "name,weight, or put a name with such characters in quotes"
            )
        yield where, bare(line)


def _table(text: str, separator: str, warn: _Warn) -> _Rows:
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=True)
    rows = filter(any, ([trimmed(cell) for cell in row] for row in reader))
    left_out: set[int] = set()
    try:
        titles = [bare(title).lower() for title in next(rows)]
        if twice := [title for title in titles if title and titles.count(title) > 1]:
            raise ValueError(f"the header has the column {twice[0]!r} twice")
        for at, row in enumerate(rows):
            if at == 0 and separator == "|" and all(map(_RULE.fullmatch, row)):
                continue
            where = f"line {reader.line_num}"
            if any(row[len(titles) :]):
                raise ValueError(f"{where} has more columns than the header")
            fields = {title: cell for title, cell in zip(titles, row, strict=False) if cell}
            if fields.pop("", None):
                left_out.update(_untitled(titles, row))
            if "data" in fields:
                fields["data"] = read_json(fields["data"], f"{where}: the data")
            yield where, fields
    except csv.Error as error:
        raise ValueError(f"line {reader.line_num}: {error}") from None
    for column in sorted(left_out):
        warn(f"column {column} has no title and is left out")


def _untitled(titles: list[str], row: list[str]) -> Iterator[int]:
    """The columns with a value and no title, except for the row numbers of a data frame."""
    for column, (title, cell) in enumerate(zip(titles, row, strict=False), 1):
        if cell and not title and not (column == 1 and cell.isdecimal()):
            yield column


def _item(given: Mapping[str, Any], weight: int, data: Any) -> ItemSpec:
    fields = _unambiguous((key.lower(), value) for key, value in given.items() if value is not None)
    if unknown := fields.keys() - _COLUMNS - _LISTED:
        raise ValueError(f"{min(unknown)!r} is none of name, weight and data")
    name = fields.get("name")
    if type(name) not in (str, int):
        raise ValueError("the name is missing" if name is None else f"{name!r} is not a name")
    if "weight" in fields:
        weight = _weight(str(fields["weight"]))
    item = ItemSpec(check_name(str(name)), weight, fields.get("data", data))
    value_of(item)  # refuses here, where the line is known
    return item


def _weight(text: str) -> int:
    try:
        number = read_quantity(text, {})
    except UnclearNumberError as error:
        raise ValueError(f"the weight {error}") from None
    if number is None or number != int(number):
        raise ValueError(f"the weight must be a whole number, not {text!r}")
    return int(number)
