"""Print command output as text, tables or JSON.

Commands print only through this module, which escapes what a terminal would obey. So a command
need not know which of its texts come from users.

On a terminal, tables fold their cells to its width. Elsewhere they are plain columns of any width,
so that `parti partitions | grep m2` works.
"""

import codecs
import io
import json
import os
import sys
from collections.abc import Iterable, Sequence

import click

from parti_cli.errors import CliError
from parti_common.text.escapes import visible, visible_json

__all__ = [
    "document",
    "echo",
    "escape_unencodable",
    "failure",
    "fields",
    "json_text",
    "line",
    "lines",
    "note",
    "payloads",
    "table",
]

_GAP = "  "
_LAYOUT = "\n\t"
_to_json = json.JSONEncoder(ensure_ascii=False).encode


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


def payloads(texts: Iterable[str]) -> None:
    """Print each reply of an application as it arrives. A pipe or a file receives it unchanged."""
    for text in map(visible, texts) if sys.stdout.isatty() else texts:
        click.echo(text, color=True)


def document(value: object) -> None:
    """Print an indented JSON document."""
    click.echo(visible_json(json.dumps(value, indent=2, ensure_ascii=False)))


def line(value: object) -> None:
    """Print a JSON document on a single line."""
    lines([value])


def lines(values: Sequence[object]) -> None:
    """Print each value as `line` does, with one write for all."""
    if values:
        click.echo("\n".join(map(json_text, values)))


def json_text(value: object) -> str:
    """Return a value as JSON on one line, without characters that a terminal would act on."""
    return visible_json(_to_json(value))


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
        from parti_cli.terminal_tables import drawn  # noqa: PLC0415 - rich is slow to import

        click.echo(drawn(columns, cells))
        return
    texts = [[title.upper() for title in columns], *cells]
    widths = [max(len(row[position]) for row in texts) for position in range(len(columns))]
    click.echo("\n".join([_GAP.join(map(str.ljust, row, widths)).rstrip() for row in texts]))
