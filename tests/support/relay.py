"""A TCP relay on loopback. Subclasses hold back, alter or break its connections."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from typing import Self

from tests.process.ports import HOST
from tests.support.waiting import until


async def chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while data := await reader.read(1 << 16):
        yield data


class Relay:
    """Forwards each new connection to the current `target` port, like a Kubernetes Service."""

    def __init__(self, target: int = 0, *, port: int = 0) -> None:
        self.target, self.port = target, port
        self.connections: set[asyncio.Task[None]] = set()  # those that are open

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, HOST, self.port)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop listening, and break all connections."""
        self._server.close()
        await self.break_connections()

    async def break_connections(self) -> None:
        for task in self.connections:
            task.cancel()
        await asyncio.gather(*self.connections, return_exceptions=True)

    async def connections_ended(self) -> None:
        await until(lambda: not self.connections, "the end of the relay's connections")

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        """Return the bytes for the target. The connection breaks when they end."""
        return chunks(reader)

    def replies(self, reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        """Return the bytes for the client. The connection breaks when they end."""
        return chunks(reader)

    async def serve(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        """Relay one connection, which is closed when this returns."""
        with suppress(OSError):
            far, to_far = await asyncio.open_connection(HOST, self.target)
            with closing(to_far):
                await asyncio.gather(
                    _copy(self.requests(near), to_far), _copy(self.replies(far), to_near)
                )

    def _accept(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        self.connections.add(task := asyncio.create_task(self.serve(near, to_near)))
        task.add_done_callback(self.connections.discard)
        task.add_done_callback(lambda _: to_near.close())


async def _copy(data: AsyncIterator[bytes], writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, EOFError):
        async for chunk in data:
            writer.write(chunk)
