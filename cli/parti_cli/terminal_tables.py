"""Draws a table for a terminal.

rich needs a third of a millisecond for each row. So it draws only the titles and chooses the widths
of the columns, and the rows are padded here.
"""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from rich.box import SIMPLE_HEAD
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.measure import Measurement
from rich.table import Column, Table
from rich.text import Text

__all__ = ["drawn"]

_EDGE = "  "
_GAP = "   "


@dataclass
class _WidestCell:
    """Stands for all cells of a column, and records the width that rich gives to it."""

    wanted: int
    given: int = 0

    def __rich_measure__(self, _console: Console, _options: ConsoleOptions) -> Measurement:
        return Measurement(self.wanted, self.wanted)

    def __rich_console__(self, _console: Console, options: ConsoleOptions) -> RenderResult:
        self.given = options.max_width
        return ()


def drawn(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return the lines of a table whose cells have no control characters."""
    console = Console(highlight=False, markup=False, emoji=False)
    widest = [
        _WidestCell(max((cell_len(row[position]) for row in rows), default=0))
        for position in range(len(columns))
    ]
    frame = Table(*(Column(title, overflow="fold") for title in columns), box=SIMPLE_HEAD)
    frame.add_row(*widest)
    with console.capture() as captured:
        console.print(frame)
    *titles, _, bottom = captured.get().splitlines()
    widths = [cell.given for cell in widest]
    body = (line for row in rows for line in _lines(console, row, widths))
    return "\n".join([*titles, *body, bottom])


def _lines(console: Console, row: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    cells = (_folded(console, cell, width) for cell, width in zip(row, widths, strict=True))
    for parts in itertools.zip_longest(*cells, fillvalue=""):
        pairs = zip(parts, widths, strict=True)
        yield _EDGE + _GAP.join(x + " " * (width - cell_len(x)) for x, width in pairs) + _EDGE


def _folded(console: Console, cell: str, width: int) -> list[str]:
    """Fold a long cell, because a shortened key looks like another key."""
    if cell_len(cell) <= width:
        return [cell]
    return [line.plain for line in Text(cell).wrap(console, max(1, width), overflow="fold")]
