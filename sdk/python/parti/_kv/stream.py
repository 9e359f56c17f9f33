"""A client's stream to the key-value store, which carries batches of operations and answers.

Calls made in the same loop iteration share a frame. Operations that are unanswered when a stream
breaks are resent on the next one.
"""

import asyncio
import logging
from collections.abc import Sized
from typing import ClassVar

from parti import _limits as limits
from parti._errors import NotExecuted, PartiError, Reason, UnknownOutcome
from parti._kv.pending import Answer, Pending, Write, Writes
from parti._runtime.loop import as_coroutine
from parti._transport.connection import Sidecar, decoded
from parti._transport.reconnect import StreamKeeper
from parti_common.garbage import drop_cancellation
from parti_common.tasks import start_task
from parti_proto import kv_pb2, stream_pb2


class KvLink(StreamKeeper):
    """Keeps one `KV.Stream` open from the first operation on. `stale` applies to all its reads."""

    kind: ClassVar[stream_pb2.AppStreamKind] = stream_pb2.APP_STREAM_KIND_KV
    logger: ClassVar[logging.Logger] = logging.getLogger("parti.kv")

    def __init__(self, sidecar: Sidecar, *, stale: bool = False) -> None:
        super().__init__(sidecar)
        self._stale = stale
        self.pending = Pending()
        self._resume: asyncio.TimerHandle | None = None  # ends the backoff after a refusal
        self._sweep = start_task(as_coroutine(self._expire), name="parti-kv-sweep", loop=self.loop)

    def check_open(self, queue: Sized) -> None:
        """Raise if the link is unusable or the queue is full."""
        self.check_usable()
        if len(queue) >= limits.UNSETTLED_ITEMS_MAX:
            text = f"this client already waits for {limits.UNSETTLED_ITEMS_MAX} operations"
            raise NotExecuted(text, Reason.OVERLOADED, retry_after_ms=limits.RETRY_DELAY_MS)

    def offer(
        self, writes: Writes, op: int, key: bytes, value: bytes, expect: int, timeout_s: float
    ) -> asyncio.Future[Answer]:
        """Queue a write of a session and return the future of its answer."""
        self.check_open(writes.queued)
        loop = self.loop
        future: asyncio.Future[Answer] = loop.create_future()
        writes.queued.append(Write(op, key, value, expect, loop.time() + timeout_s, future))
        self.wake()
        return future

    async def close(self) -> None:
        """Close the stream and fail all pending operations."""
        self._sweep.cancel()
        await super().close()
        await asyncio.wait({self._sweep})
        drop_cancellation(self._sweep)
        if self._resume is not None:
            self._resume.cancel()

    # -- stream callbacks

    def welcomed(self, greeting: bytes) -> None:
        frame = decoded(kv_pb2.KvAnswers, greeting)
        if not frame.HasField("welcome"):
            raise UnknownOutcome("the first frame has no welcome", Reason.MALFORMED_FRAME)
        if frame.welcome.protocol_version != limits.PROTOCOL_VERSION:
            text = f"the sidecar speaks protocol {frame.welcome.protocol_version}"
            raise NotExecuted(text, Reason.PROTOCOL_VERSION)
        self.pending.window = frame.welcome.window
        self.pending.reads_max = frame.welcome.reads_max
        self.pending.cause = ""

    def take(self) -> bytes | None:
        now = self.loop.time()
        frame = self.pending.take_frame(now)
        if frame is not None:
            if self._stale:
                frame.stale = True
            return frame.SerializeToString()
        if self.pending.paused_until > now and self._resume is None:
            self._resume = self.loop.call_at(self.pending.paused_until, self._pause_over)
        return None

    def received(self, body: bytes) -> None:
        self.pending.answer(decoded(kv_pb2.KvAnswers, body), self.loop.time())
        self.wake()

    def lost(self, error: PartiError) -> None:
        self.pending.cause = str(error)
        self.pending.stream_lost()

    def refuse(self, error: PartiError) -> None:
        self.pending.refuse_all(error)

    # -- internals

    def _pause_over(self) -> None:
        self._resume = None
        self.wake()

    async def _expire(self) -> None:
        while True:
            await asyncio.sleep(limits.KV_SWEEP_MS / 1000)
            self.pending.expire(self.loop.time())
