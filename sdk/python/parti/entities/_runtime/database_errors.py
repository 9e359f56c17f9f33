"""The error by which the parts of an entity worker learn that a database call failed."""

import asyncio
from collections.abc import Awaitable, Callable

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities.stores import StoreRefusedError
from parti_common.net.backoff import Backoff


class DatabaseUnavailableError(Exception):
    """A database call failed or timed out; its outcome is unknown."""

    def raise_if_refused(self) -> None:
        """Raise StoreRefusedError if the call's data is the cause, so that a retry cannot help."""
        if isinstance(self.__cause__, StoreRefusedError):
            raise StoreRefusedError(str(self.__cause__)) from None


async def with_retries[T](read: Callable[[], Awaitable[T]]) -> T:
    """Return what a call reads from the database; raise GiveBack if that stays unavailable."""
    loop = asyncio.get_running_loop()
    deadline, backoff = loop.time() + limits.LOG_READ_S_MAX, Backoff()
    while True:
        try:
            return await read()
        except DatabaseUnavailableError as error:
            error.raise_if_refused()
            if loop.time() >= deadline:
                raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
        await asyncio.sleep(backoff.next_s(limits.DATABASE_RETRIES))
