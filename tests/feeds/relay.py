"""TCP relays between a client and a broker, which alter replies or change their target."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Self

from tests.feeds.servers import Broker
from tests.process.ports import HOST

Alter = Callable[[asyncio.StreamReader], AsyncIterator[bytes]]


async def chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while data := await reader.read(1 << 16):
        yield data


async def _copy(data: AsyncIterator[bytes], writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        async for chunk in data:
            writer.write(chunk)


@contextlib.asynccontextmanager
async def relay(broker: Broker, alter: Alter) -> AsyncIterator[str]:
    """Yield the address of a relay that passes the broker's bytes through `alter`.

    A connection breaks when `alter` returns. Clients must close before the block ends.
    """
    serving = []

    async def serve(near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        serving.append(asyncio.current_task())
        far, to_far = await asyncio.open_connection(HOST, broker.relayed_port)
        await asyncio.gather(_copy(chunks(near), to_far), _copy(alter(far), to_near))

    async with await asyncio.start_server(serve, HOST, broker.port + 1):
        yield f"{HOST}:{broker.port + 1}"
        await asyncio.wait_for(asyncio.gather(*serving), 30)


class ServiceName:
    """Forwards each new connection to the current `target` port, like a Kubernetes Service."""

    def __init__(self, port: int, target: int) -> None:
        self.address = f"{HOST}:{port}"
        self.target = target
        self._port = port
        self._serving: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, HOST, self._port)
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop listening and break all connections."""
        self._server.close()
        for task in self._serving:
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)

    def _accept(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        self._serving.append(asyncio.create_task(self._serve(near, to_near)))

    async def _serve(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        with contextlib.closing(to_near):
            far, to_far = await asyncio.open_connection(HOST, self.target)
            with contextlib.closing(to_far):
                await asyncio.gather(_copy(chunks(near), to_far), _copy(chunks(far), to_near))
