"""Read a list of named records from text: names, a table with a header, JSON or YAML.

`read_records` detects the format and removes what spreadsheets, PowerShell and Markdown add to a
table. It refuses ambiguous text, because a wrong guess could produce thousands of wrong records.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from parti_common.text.user_input import bare, trimmed
from parti_common.text.yaml_records import is_yaml, read_yaml_records

_SEPARATORS: Final = "\t;,|"
# Matches the extra first line that Excel or PowerShell writes into a CSV file.
_PREAMBLE: Final = re.compile(r'\A(?:"?sep=."?|#TYPE .*)$', re.MULTILINE)
_QUOTED_CELL: Final = re.compile(r'"((?:[^"]|"")+)"')
# Matches a cell of the separator row below a Markdown table's header.
_MARKDOWN_RULE: Final = re.compile(r"(?::?-{3,}:?)?")
_SUM_LABELS: Final = frozenset({"total", "grand total", "sum"})
# One such line shows that the text is markup rather than a list of names.
_MARKUP: Final = {
    "XML or HTML": re.compile(r"<[?!].*|<\w[^<>]*>.*</\w+>|</\w+>|<\w+(?: [^<>]*)?/>"),
    "a bulleted list": re.compile(r"[-*+\u2022]\s.*"),
    "Markdown": re.compile(r"#{2,6} .*|```.*|-{3,}|={3,}"),
    "TOML or INI": re.compile(r"[\w.-]+ *= *[\[\"].*"),
}
# A single name may look like this ("1. FC Basel"), so these count only if every line matches.
_MARKUP_THROUGHOUT: Final = {
    "a numbered list": re.compile(r"\d+[.)] .*"),
    "a YAML mapping": re.compile(r"[\w.-]+:(?: .*)?"),
    "TOML or INI": re.compile(r"[\w.-]+ = .*"),
}

Warn = Callable[[str], None]
Records = Iterator[tuple[str, Any]]  # the position ("line 3"), and a name or a dict of fields


def read_records(text: str, columns: frozenset[str], warn: Warn) -> Records:
    """Return each record with its position in the text. Raises ValueError.

    `columns` are the expected column titles, including "name". A "data" cell holds JSON.
    """
    text = _without_leading_comments(_PREAMBLE.sub("", text))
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
    for separator in _SEPARATORS:
        if "name" in (bare(title).lower() for title in first.split(separator)):
            return _table(text, separator, warn)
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
    """Blank the comments and empty spreadsheet rows at the start, preserving line numbers."""
    lines = text.split("\n")
    for at, line in enumerate(map(trimmed, lines)):
        if line.strip(_SEPARATORS) and not _is_comment(line):
            return "\n" * at + "\n".join(lines[at:])
    return ""


def _is_space_aligned(first: str, second: str, columns: frozenset[str]) -> bool:
    """Return whether these two lines begin a table as the CLI or PowerShell prints it."""
    titles = set(first.lower().split(" ")) - {""}
    underlined = "----" in second and not second.strip("- ")
    return "name" in titles and (underlined or {"name"} < titles <= columns)


def _refuse_markup(lines: list[tuple[str, str]]) -> None:
    """Raise ValueError if the lines are markup that would otherwise be misread as names."""
    found = [
        (where, kind)
        for where, line in lines
        for kind, pattern in _MARKUP.items()
        if pattern.fullmatch(line)
    ]
    found += [
        (lines[0][0], kind)
        for kind, pattern in _MARKUP_THROUGHOUT.items()
        if len(lines) > 1 and all(pattern.fullmatch(line) for _, line in lines)
    ]
    if found:
        where, kind = found[0]
        raise ValueError(
            f"{where} seems to be {kind}: save the list as CSV, JSON or a YAML list, "
            "or put such names in quotes"
        )


def _names(lines: list[tuple[str, str]]) -> Records:
    _refuse_markup(lines)
    for where, line in lines:
        if line == '""':
            continue
        if cell := _QUOTED_CELL.fullmatch(line):
            yield where, trimmed(cell[1].replace('""', '"'))
            continue
        if bare(line) == line and any(separator in line for separator in _SEPARATORS):
            raise ValueError(
                f"{where} seems to have columns: begin the file with a header such as "
                "name,weight, or put a name with such characters in quotes"
            )
        yield where, bare(line)


def _table(text: str, separator: str, warn: Warn) -> Records:
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=True)
    rows = filter(any, ([trimmed(cell) for cell in row] for row in reader))
    left_out: set[int] = set()
    try:
        titles = [bare(title).lower() for title in next(rows)]
        if twice := [title for title in titles if title and titles.count(title) > 1]:
            raise ValueError(f"the header has the column {twice[0]!r} twice")
        for at, row in enumerate(rows):
            if at == 0 and separator == "|" and all(map(_MARKDOWN_RULE.fullmatch, row)):
                continue
            where = f"line {reader.line_num}"
            if any(row[len(titles) :]):
                raise ValueError(f"{where} has more columns than the header")
            fields = {title: cell for title, cell in zip(titles, row, strict=False) if cell}
            if fields.pop("", None):
                left_out.update(_untitled_columns(titles, row))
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
