"""Stands between a client and a broker, and spoils what the broker sends."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from tests.feeds.servers import Broker
from tests.process.ports import HOST

Spoil = Callable[[asyncio.StreamReader], AsyncIterator[bytes]]


async def chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while data := await reader.read(1 << 16):
        yield data


@contextlib.asynccontextmanager
async def relay(broker: Broker, spoil: Spoil) -> AsyncIterator[str]:
    """Gives its address; a connection breaks when `spoil` ends. Clients have to close first."""
    serving = []

    async def copy(data: AsyncIterator[bytes], writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            async for chunk in data:
                writer.write(chunk)

    async def serve(near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        serving.append(asyncio.current_task())
        far, to_far = await asyncio.open_connection(HOST, broker.relayed_port)
        await asyncio.gather(copy(chunks(near), to_far), copy(spoil(far), to_near))

    async with await asyncio.start_server(serve, HOST, broker.port + 1):
        yield f"{HOST}:{broker.port + 1}"
        await asyncio.wait_for(asyncio.gather(*serving), 30)
