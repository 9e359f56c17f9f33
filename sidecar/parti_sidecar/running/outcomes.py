"""Lets callers wait for the outcome of a request, or for a condition on the member's state."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable

from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.member.effects import Effects

OUTCOME_TIMEOUT_S = 10.0


class Caller(ABC):
    """A request tag that receives its outcome by callback instead of through a future."""

    @abstractmethod
    def answered(self, value: object) -> None:
        """Handle success; for a read, the local state is now current enough to be read."""

    @abstractmethod
    def failed(self, failure: Failure) -> None:
        """Handle a failure or an unknown outcome."""


class Outcomes:
    """Delivers outcomes to waiting callers; the driver calls `deliver` after every engine poll."""

    def __init__(self) -> None:
        self._waiters: list[tuple[Callable[[], bool], asyncio.Future[None]]] = []

    def deliver(self, effects: Effects) -> None:
        """Complete the requests that `effects` settles, and wake waiters whose condition holds."""
        for tag, value in (*effects.applied, *effects.reads):
            if isinstance(tag, Caller):
                tag.answered(value)
            elif isinstance(tag, asyncio.Future) and not tag.done():
                tag.set_result(value)
        for tag, failure in effects.failed:
            if isinstance(tag, Caller):
                tag.failed(failure)
            elif isinstance(tag, asyncio.Future) and not tag.done():
                tag.set_exception(PartiError(failure))
        if self._waiters:
            self._check_waiters()

    async def of(self, ask: Callable[[asyncio.Future[object]], None]) -> object:
        """Call `ask` with a future as the request's tag, and wait for the outcome."""
        future: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        ask(future)
        try:
            async with asyncio.timeout(OUTCOME_TIMEOUT_S):
                return await future
        except TimeoutError:
            raise not_known(f"not known to be applied within {OUTCOME_TIMEOUT_S:.0f} s") from None

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait, without a timeout, until `condition` holds after an engine poll."""
        if condition():
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append((condition, waiter))
        await waiter

    def _check_waiters(self) -> None:
        waiting = []
        for condition, waiter in self._waiters:
            if waiter.done():
                continue
            if condition():
                waiter.set_result(None)
            else:
                waiting.append((condition, waiter))
        self._waiters = waiting


def not_known(text: str) -> PartiError:
    """Return the error for a request that timed out with an unknown outcome."""
    return PartiError(Failure(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, text))
