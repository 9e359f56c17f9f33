"""Combines the concurrent requests of an entity worker into few database calls."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Protocol

from parti.entities import _limits as limits
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities.stores import StoreRefusedError


class _Common(Protocol):
    """The part of `Common` that a batcher uses. `Common` has batchers itself."""

    async def ask[T](self, call: Awaitable[T]) -> T: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...


class Batcher[T, R]:
    """Combines concurrent requests into one database call, and runs one such call at a time.

    `rows` returns how many rows a request asks for. With `merges`, a call also answers all later
    requests that equal one of its own. With `gathers`, a call waits while requests keep arriving.
    """

    def __init__(
        self,
        common: _Common,
        call: Callable[[Sequence[T]], Awaitable[R]],
        rows: Callable[[T], int] = lambda _: 1,
        *,
        merges: bool = False,
        gathers: bool = False,
    ) -> None:
        self._common = common
        self._call = call
        self._rows = rows
        self._merges = merges
        self._gathers = gathers
        self._waiting: list[tuple[T, asyncio.Future[R | DatabaseUnavailableError]]] = []
        self._running = False

    async def ask(self, item: T) -> R:
        """Add an item to the next batch; return its result or raise DatabaseUnavailableError."""
        future: asyncio.Future[R | DatabaseUnavailableError] = (
            asyncio.get_running_loop().create_future()
        )
        self._waiting.append((item, future))
        if not self._running:
            self._running = True
            self._common.spawn(self._run())
        result = await future
        if isinstance(result, DatabaseUnavailableError):
            raise DatabaseUnavailableError(str(result)) from result.__cause__
        return result

    async def _wanted(self) -> list[tuple[T, asyncio.Future[R | DatabaseUnavailableError]]]:
        count = 0
        while self._gathers and count < len(self._waiting) < limits.BATCH_ITEMS_MAX:
            count = len(self._waiting)  # a frame's messages start one per loop iteration
            await asyncio.sleep(0)
        return [pair for pair in self._waiting if not pair[1].done()]

    async def _run(self) -> None:
        while wanted := await self._wanted():
            totals = itertools.accumulate(self._rows(item) for item, _ in wanted)
            fitting = itertools.takewhile(lambda total: total <= limits.BATCH_ITEMS_MAX, totals)
            count = max(1, len([*fitting]))
            batch, self._waiting = wanted[:count], wanted[count:]
            if self._merges:
                items = {item for item, _ in batch}
                batch += [pair for pair in self._waiting if pair[0] in items]
            await self._answer(batch)
        self._running = False

    async def _answer(
        self, batch: list[tuple[T, asyncio.Future[R | DatabaseUnavailableError]]]
    ) -> None:
        """Make the call. Bisect a batch that the store refuses, so that one request fails alone."""
        result: R | DatabaseUnavailableError
        try:
            result = await self._common.ask(self._call([item for item, _ in batch]))
        except DatabaseUnavailableError as error:
            result = error
            if len(batch) > 1 and isinstance(error.__cause__, StoreRefusedError):
                await self._answer(batch[: len(batch) // 2])
                await self._answer(batch[len(batch) // 2 :])
                return
        for _, future in batch:
            if not future.done():
                future.set_result(result)
