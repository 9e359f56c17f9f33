"""Print command output as text, tables or JSON.

Commands print only through this module, which escapes what a terminal would obey. So a command
need not know which of its texts come from users.

On a terminal, rich draws the tables. Elsewhere they are plain columns that are never truncated, so
that `parti partitions | grep m2` works.
"""

from __future__ import annotations

import codecs
import io
import json
import os
import sys
from collections.abc import Sequence

import click

from parti_cli.errors import CliError
from parti_common.text.escapes import visible, visible_json

__all__ = [
    "document",
    "echo",
    "escape_unencodable",
    "failure",
    "fields",
    "line",
    "note",
    "payload",
    "table",
]

_GAP = "  "
_LAYOUT = "\n\t"


def escape_unencodable() -> None:
    """Make stdout write characters that its encoding lacks as JSON escapes."""
    stdout = sys.stdout
    if isinstance(stdout, io.TextIOWrapper) and codecs.lookup(stdout.encoding).name != "utf-8":
        codecs.register_error("json-escape", _escaped)
        stdout.reconfigure(errors="json-escape")


def _escaped(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeEncodeError), "standard output is only written"
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


def echo(text: str = "", *, multiline: bool = False) -> None:
    """Print one line, or with `multiline` a text whose line breaks and tabs are its layout."""
    click.echo(visible(text, _LAYOUT if multiline else ""))


def payload(text: str) -> None:
    """Print a line with an application's reply, which a pipe or a file receives unchanged."""
    click.echo(visible(text) if sys.stdout.isatty() else text, color=True)


def document(value: object) -> None:
    """Print an indented JSON document."""
    click.echo(visible_json(json.dumps(value, indent=2, ensure_ascii=False)))


def line(value: object) -> None:
    """Print a JSON document on a single line."""
    click.echo(visible_json(json.dumps(value, ensure_ascii=False)))


def note(text: str, *, multiline: bool = False) -> None:
    """Print a progress message or warning to stderr."""
    try:
        click.echo(visible(text, _LAYOUT if multiline else ""), err=True)
    # The reader of stderr has exited, as with `2>&1 | head`; the command must still finish.
    except BrokenPipeError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, sys.stderr.fileno())
        os.close(nowhere)


def failure(program: str, error: CliError) -> None:
    """Print why a command failed, and the hint, to stderr."""
    note(f"{program}: {error.message}", multiline=error.multiline)
    if error.hint:
        note(error.hint, multiline=True)


def fields(pairs: Sequence[tuple[str, object]]) -> None:
    """Print aligned name-value pairs, one per line."""
    width = max(len(name) for name, _ in pairs)
    for name, value in pairs:
        echo(f"{name:<{width}}{_GAP}{value}".rstrip(" "))


def table(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print rows below their column titles."""
    cells = [[visible(str(cell)) for cell in row] for row in rows]
    if sys.stdout.isatty():
        _draw(columns, cells)
        return
    texts = [[title.upper() for title in columns], *cells]
    widths = [max(len(row[position]) for row in texts) for position in range(len(columns))]
    for row in texts:
        padded = (f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True))
        click.echo(_GAP.join(padded).rstrip())


def _draw(columns: Sequence[str], cells: Sequence[Sequence[str]]) -> None:
    from rich.box import SIMPLE_HEAD  # noqa: PLC0415 - slow to import, needed on terminals only
    from rich.console import Console  # noqa: PLC0415
    from rich.table import Column, Table  # noqa: PLC0415

    # Fold long cells, because a shortened key looks like another key.
    drawn = Table(*(Column(title, overflow="fold") for title in columns), box=SIMPLE_HEAD)
    for row in cells:
        drawn.add_row(*row)
    Console(highlight=False, markup=False, emoji=False).print(drawn)
