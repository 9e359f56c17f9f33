"""Wait for writes that admission webhooks delay, without waiting as long for those that hang.

A client cannot tell the two apart, and hanging up would cancel a write that is only slow. So a late
write stays open while it is repeated. A repeat may be answered first although the write was not
lost: a webhook's delay varies, and the API server refuses some requests before it calls webhooks.
So several attempts may take effect, and every write is idempotent or has a precondition.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from http import HTTPStatus
from typing import Any

from parti_common.logs import event
from parti_operator.kube.api import KubeError, MayRepeat, Object, timed_out

REPEAT_MS = 5_000
PAUSE_MS = 2_000  # after a repeat has failed early; failed passes have the same pace
WRITE_TIMEOUT_MS = 35_000  # an admission webhook may take 30 s
SLOW_WRITES_MAX = 32  # further writes time out after `REPEAT_MS`
_BUDGET = "disruption budget"  # in the message of an eviction that a budget forbids

# Sends the write once, given the time to wait for its answer.
Send = Callable[[int], Coroutine[Any, Any, Object]]
# Counts an attempt, given its HTTP status (0: no response).
Meter = Callable[[int], None]

_log = logging.getLogger(__name__)


class SlowWrites:
    """Sends writes, and tells `on_count` how many of them are late."""

    def __init__(self) -> None:
        self.on_count: Callable[[int], None] = lambda _: None
        self._count = 0

    async def write(
        self, send: Send, path: str, meter: Meter, may_repeat: MayRepeat | None = None
    ) -> Object:
        """Return the first answer to a write or to one of its repeats. Raises KubeError."""
        statuses: list[int] = []
        send = partial(_send_recorded, send, statuses)
        attempts = [asyncio.create_task(send(WRITE_TIMEOUT_MS))]
        is_metered = False  # a write that is cancelled before it is late has not failed
        try:
            done, _ = await asyncio.wait(attempts, timeout=REPEAT_MS / 1000)
            is_metered = True
            if not done:
                if self._count >= SLOW_WRITES_MAX:
                    raise timed_out(REPEAT_MS, f", and {SLOW_WRITES_MAX} other writes are late")
                event(_log, "repeating a late write", level=logging.WARNING, path=path)
                attempts.append(asyncio.create_task(_repeat(send, may_repeat)))
                await self._wait_counted(attempts)
            return next(attempt for attempt in attempts if attempt.done()).result()
        finally:
            if is_metered:
                _meter_attempts(statuses, meter)
            for attempt in attempts:
                attempt.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)

    async def _wait_counted(self, attempts: list[asyncio.Task[Object]]) -> None:
        self._count += 1
        self.on_count(self._count)
        try:
            await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._count -= 1
            self.on_count(self._count)


async def _send_recorded(send: Send, statuses: list[int], timeout_ms: int) -> Object:
    """Send one attempt and append its status, which is 0 until an answer comes."""
    index = len(statuses)
    statuses.append(0)
    try:
        answer = await send(timeout_ms)
    except KubeError as error:
        statuses[index] = error.status
        raise
    statuses[index] = HTTPStatus.OK.value
    return answer


def _meter_attempts(statuses: list[int], meter: Meter) -> None:
    """Count each attempt, except the unanswered repeats of a first attempt that was answered.

    Such a write was only slow, and its repeats had too little time.
    """
    for status in statuses:
        if status or not statuses[0]:
            meter(status)


async def _repeat(send: Send, may_repeat: MayRepeat | None) -> Object:
    """Repeat a write until it is answered, or until the first attempt's end cancels this task.

    A refusal of the write itself leaves the outcome unknown, because an earlier attempt's success
    may have caused it. Otherwise the next pass gets the same refusal, and reports it.
    """
    loop = asyncio.get_running_loop()
    began_s = loop.time()

    def unknown(detail: str) -> KubeError:
        return timed_out(REPEAT_MS + round((loop.time() - began_s) * 1000), detail)

    while may_repeat is None or await may_repeat():
        try:
            return await send(REPEAT_MS)
        except KubeError as error:
            if not _is_transient(error):
                raise unknown(f", and a repeat failed: {error}") from error
            pause_ms = 0 if error.waited_ms else PAUSE_MS
        await asyncio.sleep(pause_ms / 1000)
    raise unknown(", and a new observation does not confirm the write")


def _is_transient(error: KubeError) -> bool:
    """Return whether a repeat's failure says nothing about the write: an outage or throttling.

    An eviction also gets 429 from a disruption budget, which an earlier attempt may have used up.
    """
    is_throttled = error.status == HTTPStatus.TOO_MANY_REQUESTS and _BUDGET not in error.message
    return error.is_no_answer or is_throttled
