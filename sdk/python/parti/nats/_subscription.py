"""A subscription of core NATS, whose messages wait in a bounded queue."""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import AsyncIterator
from typing import Final

from nats import errors
from nats.aio.msg import Msg

from parti.feeds import _limits as limits
from parti.nats._server import ANSWER_S, Server

# NATS does not wait for a subscriber, so these must hold a burst.
WAITING_MAX: Final = 100_000
WAITING_BYTES_MAX: Final = 64 << 20


class Arrivals:
    """The messages that have arrived and are not taken yet. Beyond a limit, it drops new ones."""

    def __init__(self, subject: str) -> None:
        self.waiting: deque[Msg] = deque()
        self.dropped = 0  # since the last report
        self._subject = subject
        self._size_bytes = 0
        self._woken = asyncio.Event()
        self._failure = ""
        self._report_after_s = 0.0

    async def keep(self, message: Msg) -> None:
        waiting = self.waiting
        if self._failure:
            return
        if not waiting:
            self._woken.set()
        elif len(waiting) >= WAITING_MAX or self._size_bytes >= WAITING_BYTES_MAX:
            self.dropped += 1
            return
        waiting.append(message)
        self._size_bytes += len(message.data)

    def take(self) -> Msg:
        message = self.waiting.popleft()
        self._size_bytes -= len(message.data)
        return message

    def end(self, denial: str = "") -> None:
        """Keep no more messages, and let `wait` fail once none is left."""
        self._failure = denial or "the connection to NATS has broken"
        self._woken.set()

    def check(self) -> None:
        """Raise ConnectionError if no more messages can arrive."""
        if self._failure:
            raise ConnectionError(self._failure)

    async def wait(self) -> None:
        """Wait until a message is waiting, or `check` fails."""
        while not self.waiting:
            self.check()
            self._woken.clear()
            await self._woken.wait()

    def report(self) -> str:
        """Describe the dropped messages, or return "" if an overload has just been reported."""
        if self.waiting and time.monotonic() < self._report_after_s:
            return ""
        self._report_after_s = time.monotonic() + limits.LOG_EVERY_S
        count, self.dropped = self.dropped, 0
        return (
            f"{count} messages of {self._subject} were dropped, because too many were waiting for "
            "the handler: use more partitions, or a stream"
        )


@contextlib.asynccontextmanager
async def subscribed(server: Server, subject: str) -> AsyncIterator[Arrivals]:
    """Subscribe, and yield once the server has confirmed that."""
    client, arrivals = await server.client(), Arrivals(subject)
    with server.watching(subject, arrivals.end):
        subscription = await client.subscribe(subject, cb=arrivals.keep)
        try:
            for _ in range(2):  # the library's first PING overtakes the SUB
                await client.flush(int(ANSWER_S))
            arrivals.check()
            yield arrivals
        finally:
            with contextlib.suppress(errors.Error):
                await subscription.unsubscribe()
