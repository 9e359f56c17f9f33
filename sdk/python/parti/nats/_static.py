"""`StaticReader`: reads the partition of a pod's ordinal, without a sidecar or any coordination."""

import asyncio
import contextlib
import logging
import os
import re
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from nats.aio.msg import Msg

from parti import _limits as limits
from parti._runtime.failure_logs import FailureLimit
from parti._runtime.forks import is_importing_main
from parti._runtime.loop import run_with_best_loop
from parti._runtime.signals import on_stop_signals
from parti._serving.handler import is_async
from parti.feeds._tasks import end, is_cancelled
from parti.nats._durable import Durable
from parti.nats._durable_reader import BROKER_ERRORS, DurableReader, RecordHandler
from parti.nats._layout import static_layout
from parti.nats._server import Server
from parti.nats._subjects import PARTITION, with_plain_placeholders
from parti.nats._subscription import Arrivals, subscribed
from parti_common.net.backoff import LOCAL_RETRY, Backoff, Schedule
from parti_common.tasks import shield, start_task

logger = logging.getLogger("parti.nats")

FINISH_S_MAX: Final = 10.0  # for the messages that a stopping reader has already received


def own_ordinal(partitions: int) -> int:
    """Return `$PARTITION_INDEX`, or else the number that ends the name of a StatefulSet's pod."""
    if index := os.environ.get("PARTITION_INDEX", "").strip():
        origin, found = f"PARTITION_INDEX={index}", re.fullmatch("([0-9]+)", index)
    else:
        host = os.environ.get("HOSTNAME") or socket.gethostname()
        origin, found = f"the host name {host!r}", re.match(r"[^.]*-([0-9]+)(\.|$)", host)
    if found is None:
        raise ValueError(
            f"{origin} has no ordinal: use a StatefulSet, or set PARTITION_INDEX to a number"
        )
    if (ordinal := int(found[1])) >= partitions:
        raise ValueError(
            f"{origin} has the ordinal {ordinal}, but the last partition is {partitions - 1}: run "
            f"{partitions} replicas of a StatefulSet"
        )
    return ordinal


class StaticReader:
    """Reads the partition of this pod's ordinal in a plain StatefulSet. It needs no sidecar.

    Nothing fails over while the pod is down, and nothing fences a second process with its ordinal.
    """

    def __init__(
        self,
        subject: str,
        partitions: int,
        handle: RecordHandler,
        *,
        stream: str = "",
        durable: str = "",
        servers: str | Sequence[str] | None = None,
        domain: str | None = None,
        **options: Any,
    ) -> None:
        """Find the partition, or raise ValueError. Nothing connects before `run`.

        Args:
            subject: the template that publishers fill in, like "events.{{key}}.{{partition}}".
            partitions: the number among which they choose.
            handle: gets each message of nats-py, in order. Its errors are logged. A stream's record
                is then retried, and otherwise acknowledged.
            stream: an existing JetStream stream. Without it, the reader subscribes to core NATS.
            durable: the name of the stream's consumer, like "billing-{{partition}}".
            servers: default `$NATS_URL`, then nats://127.0.0.1:4222.
            domain: the stream's JetStream domain.
            **options: passed to `nats.connect`.
        """
        if bool(stream) != bool(durable):
            raise ValueError("give both stream= and durable= for JetStream, or neither")
        if not is_async(handle):
            raise TypeError("handle must be an `async def handle(message)`")
        layout = static_layout(subject, partitions)
        self.partition = own_ordinal(layout.partitions)
        self._template, self._handle = layout.template, handle
        self._subject = layout.template.filter(self.partition)
        self._server = Server(stream or "subjects", servers, options, domain)
        self._owner = _SoleOwner(self._subject)
        self._arrivals: Arrivals | None = None
        self._stopping = False
        name = with_plain_placeholders(durable).replace(PARTITION, str(self.partition))
        former = layout.template.one_token_filter(self.partition)
        self._durable = Durable("", self._subject, "", name, former) if stream else None

    def key_of(self, message: Msg) -> bytes:
        """Return the key in a message's subject."""
        return self._template.key_in(message.subject)

    def run_forever(self) -> None:
        """Create an event loop and read until SIGTERM or SIGINT."""
        if not is_importing_main():
            run_with_best_loop(self._run_until_signal())

    async def run(self) -> None:
        """Read until cancelled, and then finish the running message. Outages are waited out."""
        try:
            if self._durable is not None:
                await DurableReader(self._owner, self._server, self._durable, self._handle).run()
            else:
                await self._subscribe()
        except asyncio.CancelledError as error:
            if is_cancelled():
                raise
            # It would pass for a requested stop, after which the process exits without an error.
            raise RuntimeError(f"the handler of {self._subject} raised CancelledError") from error
        finally:
            await self._server.close()

    async def _run_until_signal(self) -> None:
        def stop() -> None:
            running.cancel()

        running = start_task(self.run(), name="parti-static")
        on_stop_signals(stop)
        await asyncio.wait({running})
        if not running.cancelled():
            running.result()

    async def _subscribe(self) -> None:
        self._stopping = False
        reading = start_task(self._read_with_retries(), name="parti-subscribe")
        try:
            await shield(reading)
        finally:
            self._stopping = True
            try:
                if self._arrivals is not None:  # NATS would not deliver the waiting ones again
                    self._arrivals.end()
                    await asyncio.wait({reading}, timeout=FINISH_S_MAX)
            finally:
                await end([reading])

    async def _read_with_retries(self) -> None:
        backoff = Backoff()
        while not self._stopping:
            try:
                async with subscribed(self._server, self._subject) as self._arrivals:
                    await self._read(self._arrivals, backoff)
            except BROKER_ERRORS as error:
                self._arrivals = None
                if not self._stopping:
                    self._owner.failed(error)
                    await self._owner.pause(backoff, LOCAL_RETRY)

    async def _read(self, arrivals: Arrivals, backoff: Backoff) -> None:
        while True:
            await arrivals.wait()
            backoff.reset()
            while arrivals.waiting:
                try:
                    await self._handle(arrivals.take())
                except Exception as error:  # noqa: BLE001 - the application's
                    self._owner.failed(error)
                if arrivals.dropped and (text := arrivals.report()):
                    logger.error("%s", text)


class _SoleOwner:
    """The owner of a partition that never moves (`Owner`)."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._failures = 0
        self._log_limit = FailureLimit(limits.FAILURE_LOG_EVERY_MS / 1000)

    async def leased(self) -> None:
        pass

    def held(self) -> bool:
        return True

    @contextlib.contextmanager
    def finishing(self) -> Iterator[Callable[[], bool]]:
        until_s = time.monotonic() + FINISH_S_MAX
        yield lambda: time.monotonic() < until_s

    def failed(self, error: BaseException) -> None:
        self._failures += 1
        if self._log_limit.allows(error):
            text = "reading %s failed (failure %d of this reader)"
            logger.error(text, self._subject, self._failures, exc_info=error)

    async def pause(self, backoff: Backoff, schedule: Schedule) -> None:
        await asyncio.sleep(backoff.next_s(schedule))
