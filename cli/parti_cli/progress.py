"""The progress of long commands on stderr: lines, or a bar if that is a terminal."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from parti_cli import output
from parti_common.text.escapes import visible

__all__ = ["ProgressLines", "countdown", "progress_bar"]

PROGRESS_EVERY_S: Final = 5.0


class ProgressLines:
    """Prints a line every few seconds, for work whose total is unknown."""

    def __init__(self) -> None:
        self._noted_s = time.monotonic()

    @property
    def is_due(self) -> bool:
        return time.monotonic() - self._noted_s >= PROGRESS_EVERY_S

    def note(self, text: str) -> None:
        """Print the text, unless the last one is recent."""
        if self.is_due:
            self._noted_s = time.monotonic()
            output.note(text)


@contextmanager
def progress_bar() -> Iterator[Callable[[str, int, int], None]]:
    """Yield a function that shows a text, the work done and the total; erase the bar at the end."""
    if not sys.stderr.isatty():
        yield lambda _text, _done, _total: None
        return
    # Imported late: rich is slow to import, and only a terminal needs it.
    from rich.console import Console  # noqa: PLC0415
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn  # noqa: PLC0415

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn())
    console = Console(stderr=True)
    with Progress(*columns, console=console, transient=True, redirect_stdout=False) as bar:
        task = bar.add_task("", total=None)
        yield lambda text, done, total: bar.update(
            task, description=visible(text), completed=done, total=total
        )


@contextmanager
def countdown() -> Iterator[Callable[[str, int], None]]:
    """Yield a function that shows a text and the work left, for commands that wait for a cluster.

    A terminal gets a progress bar. Otherwise each new text is printed as a line, for logs.
    """
    most, printed = 0, ""
    with progress_bar() as draw:

        def show(text: str, left: int) -> None:
            nonlocal most, printed
            most = max(most, left)
            draw(text, most - left, most)
            if text != printed and not sys.stderr.isatty():
                output.note(printed := text)

        yield show
