"""Keeps a stream to the sidecar open, reconnecting with jittered backoff until it is closed.

While the sidecar refuses this client permanently (for its protocol version, for example), new
operations fail at once, and reconnection attempts continue.
"""

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from typing import ClassVar

from parti import _limits as limits
from parti._errors import NotExecuted, PartiError, Reason, UnknownOutcome
from parti._runtime.loop import as_coroutine, check_loop
from parti._transport.calls import Backoff, lasting
from parti._transport.connection import Sidecar
from parti_common.garbage import drop_cancellation
from parti_common.streams.frame_stream import FrameStream
from parti_common.tasks import start_task
from parti_proto import stream_pb2


class StreamBackoff:
    """The pauses between the attempts to open a stream.

    They grow while attempts fail, and also while each stream ends soon after its welcome.
    """

    def __init__(self) -> None:
        self.is_first = False  # the last failure was the first one, or the first since a welcome
        self._backoff = Backoff()
        self._welcomed_s: float | None = None
        self._brief_streams = 0  # in a row

    def welcomed(self) -> None:
        """Note that a stream is established."""
        self._welcomed_s = time.monotonic()

    def next_s(self) -> float:
        """Count a failure and return the pause before the next attempt, in seconds."""
        welcomed_s, self._welcomed_s = self._welcomed_s, None
        self.is_first = welcomed_s is not None or not self._backoff.failures
        if welcomed_s is not None:
            if time.monotonic() - welcomed_s >= limits.STABLE_MS / 1000:
                self._brief_streams = 0
            self._backoff.failures = self._brief_streams
            self._brief_streams += 1
        return self._backoff.next_s()


class StreamKeeper(ABC):
    """The reconnect loop of a stream. Subclasses define the frames that it carries."""

    kind: ClassVar[stream_pb2.AppStreamKind]
    logger: ClassVar[logging.Logger]

    def __init__(self, sidecar: Sidecar) -> None:
        self.loop = asyncio.get_running_loop()
        self.stream: FrameStream | None = None  # set while a stream is established
        self.refusal: PartiError | None = None  # set while new operations must fail at once
        self._sidecar = sidecar
        self._backoff = StreamBackoff()
        self._task = start_task(as_coroutine(self._run), name="parti-stream", loop=self.loop)
        self._task.add_done_callback(self._ended)

    # -- implemented by subclasses

    @abstractmethod
    def welcomed(self, greeting: bytes) -> None:
        """Process the sidecar's first frame; raise if the sidecar is incompatible."""

    @abstractmethod
    def received(self, body: bytes) -> None:
        """Process a frame from the sidecar."""

    @abstractmethod
    def take(self) -> bytes | None:
        """Return the next frame to send, or None."""

    @abstractmethod
    def lost(self, error: PartiError) -> None:
        """Handle unanswered operations after a stream ended or could not be opened."""

    @abstractmethod
    def refuse(self, error: PartiError) -> None:
        """Fail the waiting operations with this error, because nothing can be sent."""

    # -- called by subclasses

    def wake(self) -> None:
        """Schedule a write, which also carries anything else queued in this loop iteration."""
        if self.stream is not None:
            self.stream.wake_soon()

    def check_caller(self) -> None:
        """Raise if called from another loop."""
        check_loop(self.loop)

    def check_usable(self) -> None:
        """Raise if called from another loop, or if the client is closed or permanently refused."""
        self.check_caller()
        if self.refusal is not None:
            raise NotExecuted(self.refusal.message, self.refusal.reason)

    async def close(self) -> None:
        """Close the stream and fail all pending operations."""
        self._refuse_closed()
        self._task.cancel()
        await asyncio.wait({self._task})

    # -- stream callbacks

    def opened(self, stream: FrameStream, greeting: bytes) -> None:
        self.refusal = None
        self.welcomed(greeting)
        self._backoff.welcomed()
        self.stream = stream
        stream.wake_soon()

    def closed(self) -> None:
        self.stream = None

    # -- internals

    async def _run(self) -> None:
        while True:
            lost: PartiError = UnknownOutcome("the client ended it", Reason.CONNECTION_LOST)
            try:
                await self._sidecar.run_stream(self, self.kind)
            except PartiError as error:
                lost = error
            finally:
                self.lost(lost)
            if lasting(lost):
                self._refuse(lost)
            pause_s = self._backoff.next_s()
            if self._backoff.is_first:
                self.logger.warning("the stream to the sidecar is down: %s", lost)
            await asyncio.sleep(pause_s)

    def _refuse(self, error: PartiError) -> None:
        self.refusal = error
        self.refuse(error)

    def _refuse_closed(self) -> None:
        self._refuse(NotExecuted("the client is closed", Reason.DRAINING))

    def _ended(self, task: asyncio.Task[None]) -> None:
        """Fail all pending operations when the reconnect task ends, so that none waits forever."""
        if task.cancelled():
            # Fail the requeued operations too, even if `close` was cancelled.
            self._refuse_closed()
            drop_cancellation(task)
            return
        error = task.exception()
        self.logger.critical("the stream to the sidecar died of a bug", exc_info=error)
        self._refuse(NotExecuted(f"the client is broken: {error!r}", Reason.INTERNAL))
