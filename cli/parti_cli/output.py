"""Print command output as tables or JSON.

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

__all__ = ["document", "escape_unencodable", "fields", "line", "note", "table"]

_GAP = "  "


def escape_unencodable() -> None:
    """Make stdout write characters that its encoding lacks as JSON escapes."""
    stdout = sys.stdout
    if isinstance(stdout, io.TextIOWrapper) and codecs.lookup(stdout.encoding).name != "utf-8":
        codecs.register_error("json-escape", _escaped)
        stdout.reconfigure(errors="json-escape")


def _escaped(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeEncodeError), "standard output is only written"
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


def document(value: object) -> None:
    """Print an indented JSON document."""
    click.echo(json.dumps(value, indent=2, ensure_ascii=False))


def line(value: object) -> None:
    """Print a JSON document on a single line."""
    click.echo(json.dumps(value, ensure_ascii=False))


def note(text: str) -> None:
    """Print a progress message or warning to stderr."""
    try:
        click.echo(text, err=True)
    # The reader of stderr has exited, as with `2>&1 | head`; the command must still finish.
    except BrokenPipeError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, sys.stderr.fileno())
        os.close(nowhere)


def fields(pairs: Sequence[tuple[str, object]]) -> None:
    """Print aligned name-value pairs, one per line."""
    width = max(len(name) for name, _ in pairs)
    for name, value in pairs:
        click.echo(f"{name:<{width}}{_GAP}{value}".rstrip())


def table(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print rows below their column titles."""
    cells = [[str(cell) for cell in row] for row in rows]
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
    from rich.table import Table  # noqa: PLC0415

    drawn = Table(*columns, box=SIMPLE_HEAD)
    for row in cells:
        drawn.add_row(*row)
    Console(highlight=False, markup=False).print(drawn)
