"""Ends the body of an `async with` when the work that it started in the background fails."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


class Block:
    """The task inside an `async with`. Another task may leave it, as pytest's fixtures do."""

    def __init__(self) -> None:
        self._task: asyncio.Task[Any] | None = None
        self._error: BaseException | None = None  # for which the task was cancelled

    def enter(self) -> None:
        self._task = asyncio.current_task()

    def spare_current_task(self) -> None:
        """Do not cancel the body for a later failure, if the caller is that body."""
        if self._error is None and self._task is asyncio.current_task():
            self._task = None

    def fail(self, error: BaseException) -> None:
        """Cancel the body, if it still runs."""
        if self._task is not None and self._task.cancel():
            self._error = error

    @contextmanager
    def leaving(self) -> Iterator[None]:
        """Enclose the exit: withdraw the cancellation, and afterwards raise its cause."""
        if self._task is not None and self._error is not None:
            self._task.uncancel()
        self._task = None
        try:
            yield
            if self._error is not None:
                raise self._error
        finally:
            self._error = None
