"""Read a list of named records from text: names, a table with a header, JSON or YAML.

`read_records` detects the format. It refuses ambiguous text, because a wrong guess could produce
thousands of wrong records.
"""

import csv
import io
import json
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from parti_common.text.user_input import trimmed, unquoted
from parti_common.text.yaml_records import is_yaml, read_yaml_records

_SEPARATORS: Final = "\t;,|"
_QUOTED_CELL: Final = re.compile(r'"((?:[^"]|"")+)"')
_QUOTED_MARKUP: Final = re.compile(r'"(\s*[<`](?:[^"\n]|"")*)"')
_SEPARATOR_HINT: Final = re.compile(r"sep=[;,|]*", re.IGNORECASE)  # Excel's; a tab is trimmed
_SUM_LABELS: Final = frozenset({"total", "grand total", "sum"})

Warn = Callable[[str], None]
Records = Iterator[tuple[str, Any]]  # the position ("line 3"), and a name or a dict of fields


def read_records(text: str, columns: frozenset[str], warn: Warn) -> Records:
    """Return each record with its position in the text. Raises ValueError.

    `columns` are the expected column titles, including "name". A "data" cell holds JSON.
    """
    text = _without_leading_comments(text)
    if is_yaml(text):
        return read_yaml_records(text)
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
    if _is_space_aligned(first, lines[1][1] if len(lines) > 1 else "", columns):
        raise ValueError(
            f"{lines[0][0]} begins a table that is laid out with spaces: save it as CSV or JSON, "
            "as `parti items list -o json` does"
        )
    if separator := _header_separator(first):
        return _table(text, separator, warn)
    if (table := _table_below_title(text, columns, warn)) is not None:
        return table
    return _names([(where, line) for where, line in lines if not _is_comment(line)])


def read_json(text: str, where: str) -> Any:
    """Parse JSON, refusing conflicting keys. Raises a ValueError that begins with `where`."""
    try:
        return json.loads(text, object_pairs_hook=unique_fields)
    except (json.JSONDecodeError, RecursionError) as error:
        raise ValueError(f"{where} is not JSON: {error}") from None
    except ValueError as error:
        raise ValueError(f"{where}: {error}") from None


def unique_fields(pairs: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    """Return the pairs as a dict. Raises ValueError if a name has two different values."""
    fields: dict[str, Any] = {}
    for name, value in pairs:
        if name in fields and fields[name] != value:
            raise ValueError(f"{name!r} is given twice, with different values")
        fields[name] = value
    return fields


def is_sum_label(name: str) -> bool:
    """Return whether spreadsheets use this name for a row of sums."""
    return name.lower() in _SUM_LABELS


def _is_comment(line: str) -> bool:
    return line == "#" or line.startswith("# ")


def _without_leading_comments(text: str) -> str:
    """Blank the comments, empty rows and `sep=` lines at the start, preserving line numbers."""
    lines = text.split("\n")
    for at, line in enumerate(map(trimmed, lines)):
        if _has_content(line):
            return "\n" * at + "\n".join(lines[at:])
    return ""


def _has_content(line: str) -> bool:
    is_empty = not line.strip(_SEPARATORS)
    return not (is_empty or _is_comment(line) or _SEPARATOR_HINT.fullmatch(line))


def _table_below_title(text: str, columns: frozenset[str], warn: Warn) -> Records | None:
    """Read the table from a header of several known columns on; return None without such a header.

    The word "name" alone could be one of a list's names, which must not lose those above it.
    """
    lines = text.split("\n")
    content = [line if _has_content(line) else "" for line in map(trimmed, lines)]
    for at, line in enumerate(content):
        _refuse_markup(f"line {at + 1}", line)
        if not (separator := _header_separator(line)):
            continue
        titles = [_title(cell) for cell in line.split(separator)]
        if len(columns.intersection(titles)) < 2:
            return None
        above = dict(zip(titles, map(_title, content[at - 1].split(separator)), strict=False))
        if above.get("name") and above.get("weight", "").isdecimal():  # as in a sorted file
            raise ValueError(
                f"line {at} seems to be a row above the header: move the header to the top, or "
                "begin a title with '# '"
            )
        warn(f"the header is in line {at + 1}, and the text above it is left out")
        return _table("\n" * at + "\n".join(lines[at:]), separator, warn)
    return None


def _refuse_markup(where: str, name: str) -> None:
    if name.startswith(("<", "```")):
        raise ValueError(
            f"{where} seems to be HTML, XML or Markdown, as in an error page: {name[:60]!r}. "
            "If it is a name, put it in double quotes"
        )


def _is_space_aligned(first: str, second: str, columns: frozenset[str]) -> bool:
    """Return whether these two lines begin a table as the CLI or PowerShell prints it."""
    titles = set(first.lower().split(" ")) - {""}
    underlined = "----" in second and not second.strip("- ")
    return "name" in titles and (underlined or {"name"} < titles <= columns)


def _header_separator(line: str) -> str:
    """Return the separator at which a line splits into a table's header, or "" if there is none."""
    return next((each for each in _SEPARATORS if "name" in map(_title, line.split(each))), "")


def _title(cell: str) -> str:
    return trimmed(cell).strip('"').lower()


def _names(lines: list[tuple[str, str]]) -> Records:
    for where, line in lines:
        if _header_separator(line):
            raise ValueError(
                f"{where} seems to be a header: delete the lines above it, or begin each with '# '"
            )
    for where, line in lines:
        if line == '""':
            continue
        if cell := _QUOTED_CELL.fullmatch(line):
            yield where, trimmed(cell[1].replace('""', '"'))
            continue
        _refuse_markup(where, line)
        if any(separator in line for separator in _SEPARATORS):
            raise ValueError(
                f"{where} seems to have columns: begin the file with a header such as "
                "name,weight, or put a name with such characters in double quotes"
            )
        try:
            yield where, unquoted(line)
        except ValueError as error:
            raise ValueError(f"{where} {error}, or use double quotes") from None


def _table(text: str, separator: str, warn: Warn) -> Records:
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=True)
    rows = filter(any, ([trimmed(cell) for cell in row] for row in reader))
    left_out: set[int] = set()
    quoted = {trimmed(cell.replace('""', '"')) for cell in _QUOTED_MARKUP.findall(text)}
    try:
        titles = [_title(cell) for cell in next(rows)]
        if twice := [title for title in titles if title and titles.count(title) > 1]:
            raise ValueError(f"the header has the column {twice[0]!r} twice")
        for row in rows:
            where = f"line {reader.line_num}"
            if any(row[len(titles) :]):
                raise ValueError(f"{where} has more columns than the header")
            fields = {title: cell for title, cell in zip(titles, row, strict=False) if cell}
            if fields.pop("", None):
                left_out.update(_untitled_columns(titles, row))
            if (name := fields.get("name", "")) not in quoted:
                _refuse_markup(where, name)
            if "data" in fields:
                fields["data"] = read_json(fields["data"], f"{where}: the data")
            yield where, fields
    except csv.Error as error:
        raise ValueError(f"line {reader.line_num}: {error}") from None
    for column in sorted(left_out):
        warn(f"column {column} has no title and is left out")


def _untitled_columns(titles: list[str], row: list[str]) -> Iterator[int]:
    """Yield the numbers of columns with a value but no title, except a data frame's index."""
    for column, (title, cell) in enumerate(zip(titles, row, strict=False), 1):
        if cell and not title and not (column == 1 and cell.isdecimal()):
            yield column
