"""A timeout that creates no timer for a coroutine that never suspends, like most turns."""

import asyncio
import types
from collections.abc import Coroutine, Generator
from typing import Any


async def within(timeout_s: float, work: Coroutine[Any, Any, Any], title: str) -> Any:
    """Await the work; cancel it and raise TimeoutError `timeout_s` after it first suspends."""
    try:
        waits_for = work.send(None)
    except StopIteration as end:
        return end.value
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            result = await resumed(work, waits_for)
    except (TimeoutError, asyncio.CancelledError) as error:
        # Work that swallows a cancellation leaves its task marked as cancelling. The timeout
        # then mistakes its own cancellation for an external one and raises CancelledError.
        if limit.expired():
            raise _too_long(title, timeout_s) from error
        raise
    else:
        if limit.expired():  # the work has caught its cancellation, so it is not complete
            raise _too_long(title, timeout_s)
        return result
    finally:
        del limit, waits_for  # both lead to an error that references this frame


async def limited(limit: asyncio.Timeout, work: Coroutine[Any, Any, bytes]) -> bytes:
    """Await the work, and enter the limit only if it suspends."""
    try:
        rest = resumed(work, work.send(None))
    except StopIteration as end:
        result: bytes = end.value
    else:
        async with limit:
            result = await rest
    return result


def _too_long(title: str, timeout_s: float) -> TimeoutError:
    return TimeoutError(f"{title} ran longer than {timeout_s:g} s")


@types.coroutine
def resumed(
    work: Coroutine[Any, Any, Any] | Generator[Any, Any, Any], waits_for: Any
) -> Generator[Any, Any, Any]:
    """Await the rest of a coroutine whose first step has yielded `waits_for`."""
    try:
        while True:
            try:
                yield waits_for
            except BaseException as error:  # noqa: BLE001  # forwards cancellation to the work
                waits_for = work.throw(error)
            else:
                waits_for = work.send(None)
    except StopIteration as end:
        return end.value
    finally:
        del waits_for  # its error references this frame, and the cycle would keep the turn's data
