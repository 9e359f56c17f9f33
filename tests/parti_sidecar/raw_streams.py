"""A frame stream, byte by byte, for tests of the other side.

It is written apart from the code that it tests: the layout of frames stands here a second time.
"""

import asyncio
import socket
import struct
from typing import Self

from parti_proto import errors_pb2
from parti_shard.errors import Failure
from parti_sidecar.rpc.status import failure_from

HELLO, ACCEPTED, DATA, END, PING, PONG, DONE = range(1, 8)
LIMIT_S = 5.0


def frame(kind: int, body: bytes = b"") -> bytes:
    """Encode one frame."""
    return len(body).to_bytes(4, "big") + bytes([kind]) + body


class RawStream:
    """A raw connection to a stream port; `over` wraps the accepting end instead."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self._host, self._port = host.strip("[]"), int(port)
        self._reader: asyncio.StreamReader
        self._writer: asyncio.StreamWriter

    @classmethod
    def over(cls, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Self:
        """Wrap an accepted connection."""
        stream = cls("accepted:0")
        stream._reader, stream._writer = reader, writer
        return stream

    async def __aenter__(self) -> Self:
        self._reader, self._writer = await asyncio.open_connection(self._host, self._port)
        return self

    async def __aexit__(self, *_error: object) -> None:
        self._writer.close()

    async def introduce(self, first: bytes) -> None:
        """Send the HELLO frame and expect ACCEPTED."""
        await self.send(first)
        kind, _ = await self.read()
        assert kind == ACCEPTED, kind

    async def send(self, *frames: bytes) -> None:
        """Write bytes."""
        self._writer.write(b"".join(frames))
        await self._writer.drain()

    def stop_sending(self) -> None:
        """Half-close."""
        self._writer.write_eof()

    def reset(self) -> None:
        """Abort the connection with a TCP reset."""
        connection = self._writer.get_extra_info("socket")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._writer.transport.abort()

    async def read(self, limit_s: float = LIMIT_S) -> tuple[int, bytes]:
        """Return the next frame's kind and body. Raises EOFError if the connection has ended."""
        async with asyncio.timeout(limit_s):
            size, kind = struct.unpack(">IB", await self._reader.readexactly(5))
            return kind, await self._reader.readexactly(size)

    async def ends(self) -> None:
        """Wait until the peer closes the connection, discarding its frames."""
        async with asyncio.timeout(LIMIT_S):
            while await self._reader.read(1 << 16):
                pass

    async def ends_with(self, limit_s: float = LIMIT_S) -> Failure:
        """Return the failure in the END frame, skipping earlier frames."""
        while True:
            kind, body = await self.read(limit_s)
            if kind == END:
                await self.ends()
                return failure_from(errors_pb2.ErrorDetail.FromString(body))
