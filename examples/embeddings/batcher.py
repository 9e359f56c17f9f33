"""Joins the calls of different keys into batches for one model."""

import asyncio
import contextvars
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import CancelledError
from typing import Any, NamedTuple


class BusyError(Exception):
    """The model is overloaded. This is no `EntityError`, which a call's id would keep."""


class Call(NamedTuple):
    item: Any
    result: asyncio.Future[Any]
    arrived: float


def one_per_input(results: Iterable[Any], count: int) -> list[Any]:
    """Return the model's results as a list, or raise unless there is one for each input."""
    remedy = "return a list with one result per input"
    if isinstance(results, Mapping):  # its keys would be taken for the results
        raise TypeError(f"the model returned a {type(results).__name__}: {remedy}")
    if len(values := list(results)) != count:
        raise ValueError(f"the model returned {len(values)} results instead of {count}: {remedy}")
    return values


class Batcher:
    """Calls `function` in a thread, with the items that have arrived during its previous call.

    It rejects new items while `waiting_max` wait, or the oldest has waited `delay_max` seconds.
    An item that has waited twice that long is rejected instead of computed.
    """

    def __init__(
        self,
        function: Callable[[list[Any]], Iterable[Any]],
        batch_max: int = 16,
        waiting_max: int = 256,
        delay_max: float = math.inf,
    ) -> None:
        self._function, self._batch_max = function, batch_max
        self._waiting_max, self._delay_max = waiting_max, delay_max
        self._waiting: deque[Call] = deque()
        self._task: asyncio.Task[None] | None = None

    async def submit(self, item: Any) -> Any:
        """Return the function's result for one item, or raise its error for that item."""
        call = Call(item, asyncio.get_running_loop().create_future(), time.monotonic())
        is_late = self._waiting and call.arrived - self._waiting[0].arrived > self._delay_max
        if is_late or len(self._waiting) >= self._waiting_max:
            raise BusyError(f"{len(self._waiting)} calls are waiting for the model: retry later")
        self._waiting.append(call)
        if self._task is None or self._task.done():
            # Without its own context, the task would be cancelled with the calling entity.
            self._task = asyncio.create_task(self._drain(), context=contextvars.Context())
        return await call.result

    async def _drain(self) -> None:
        while count := min(len(self._waiting), self._batch_max):
            batch = [self._waiting.popleft() for _ in range(count)]
            self._reject_late(batch)
            await self._run(batch)

    def _reject_late(self, batch: list[Call]) -> None:
        for call in batch:
            waited = time.monotonic() - call.arrived
            if waited > 2 * self._delay_max and not call.result.done():
                call.result.set_exception(BusyError(f"the call waited {waited:.1f} s: retry later"))

    async def _run(self, batch: list[Call]) -> None:
        if not (batch := [call for call in batch if not call.result.done()]):
            return  # all these calls were cancelled or rejected
        try:
            values = await asyncio.to_thread(self._compute, [call.item for call in batch])
            for call, value in zip(batch, values, strict=True):
                if not call.result.done():
                    call.result.set_result(value)
        except Exception as error:  # noqa: BLE001 - the caller gets it
            if len(batch) > 1:
                for call in batch:  # one by one, so that a bad item fails only its own call
                    await self._run([call])
            elif not batch[0].result.done():
                batch[0].result.set_exception(error)

    def _compute(self, items: list[Any]) -> list[Any]:
        try:
            return one_per_input(self._function(items), len(items))
        except BaseException as error:
            is_ordinary = isinstance(error, Exception)  # the panic of a Rust library is not
            if is_ordinary and not isinstance(error, StopIteration | CancelledError):
                raise
            # Unchanged, the error would end or block the batcher's task.
            raise RuntimeError(f"the model raised {error!r}") from error
