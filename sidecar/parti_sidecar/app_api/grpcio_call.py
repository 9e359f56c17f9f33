"""Gives a call of grpcio's server the callback methods of the built-in server's `Call`.

At most one read and one write are in flight. A read begins only when `read_now` finds no frame, so
a stream that is not read leaves its frames to gRPC's flow control. A task goes on with the next
read or write if its callback asks for one, which saves a loop iteration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import grpc.aio

from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_sidecar.rpc.grpc_streams import StreamBrokenError

LAST_WRITE_MS = 1_000  # how long a write in flight may delay the end of a stream


class GrpcioCall:
    """One bidirectional call. `on_error` is called when a read or a write fails."""

    def __init__(
        self,
        context: grpc.aio.ServicerContext,
        on_error: Callable[[Exception], None],
        silence_ms: int,
    ) -> None:
        self.stall_ms = max(WRITE_STALL_MS, silence_ms)  # a paused client does not read
        self._context = context
        self._on_error = on_error
        self._on_readable: Callable[[], None]
        self._on_writable: Callable[[], None]
        self._reading: asyncio.Task[None] | None = None
        self._writing: asyncio.Task[None] | None = None
        self._received: Any = None  # a frame, EOF or None
        self._wants_frame = False
        self._unsent: object = None

    def listen(self, on_readable: Callable[[], None], on_writable: Callable[[], None]) -> None:
        """Report when `read_now` and `write_now` may succeed."""
        self._on_readable, self._on_writable = on_readable, on_writable

    def read_now(self) -> Any:
        """Return the next request message, or None if there is none now."""
        if self.half_closed():
            return None
        frame, self._received = self._received, None
        self._wants_frame = frame is None
        if self._wants_frame and self._reading is None:
            self._reading = asyncio.create_task(self._read())
        return frame

    def half_closed(self) -> bool:
        """Return whether no more messages will arrive."""
        return self._received is grpc.aio.EOF

    def writable(self) -> bool:
        """Return whether gRPC has accepted all earlier messages."""
        return self._unsent is None

    def write_now(self, message: object) -> None:
        """Begin to send a message."""
        self._unsent = message
        if self._writing is None:
            self._writing = asyncio.create_task(self._write())

    async def close_after(self, running: Awaitable[None]) -> None:
        """Wait for the stream's end, stop reading, and wait for the write in flight.

        gRPC continues a write even if it is cancelled, and cannot send the status until then.
        """
        try:
            await running
        finally:
            if self._reading is not None:
                self._reading.cancel()
            if (writing := self._writing) is not None:
                try:
                    await asyncio.wait({writing}, timeout=LAST_WRITE_MS / 1000)
                finally:
                    writing.cancel()

    async def _read(self) -> None:
        while self._wants_frame:
            try:
                self._received = await self._context.read()
            except Exception as error:  # noqa: BLE001  # the handler raises it
                self._on_error(error)
                return
            self._wants_frame = False
            self._on_readable()
        self._reading = None

    async def _write(self) -> None:
        while self._unsent is not None:
            try:
                await self._context.write(self._unsent)
            except Exception:  # noqa: BLE001  # gRPC raises private exception classes here
                self._on_error(StreamBrokenError("the stream is closed"))
                return
            self._unsent = None
            self._on_writable()
        self._writing = None
