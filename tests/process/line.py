"""A line-based RPC from workers to a database in the test process.

The database lives there so that a frozen worker cannot hold one of its locks.
"""

import asyncio
import contextlib
import json
import os
import signal
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from tests.process.ports import HOST

DIE = "die"  # the reply that makes the caller kill itself


class Line:
    """The worker's connection. Calls are answered in order."""

    async def open(self, port: int) -> None:
        reader, self._writer = await asyncio.open_connection(HOST, port)
        self._waiting: deque[asyncio.Future[Any]] = deque()
        self._listening = asyncio.create_task(self._listen(reader))

    async def call(self, *words: object) -> Any:
        self._waiting.append(answer := asyncio.get_running_loop().create_future())
        self._writer.write(json.dumps([os.environ["PARTI_MEMBER"], *words]).encode() + b"\n")
        return await answer

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        async for line in reader:
            if (answer := json.loads(line)) == DIE:
                break
            if not (waiting := self._waiting.popleft()).done():
                waiting.set_result(answer)
        os.kill(os.getpid(), signal.SIGKILL)


@contextlib.asynccontextmanager
async def answering(answer: Callable[..., Awaitable[object]]) -> AsyncIterator[int]:
    """Serve calls with `answer(member, *arguments)` and yield the port.

    The workers must exit before the block does.
    """
    serving: list[Any] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        serving.append(asyncio.current_task())
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            while True:
                output = await answer(*json.loads(await reader.readuntil()))
                if not writer.is_closing():
                    writer.write(json.dumps(output).encode() + b"\n")

    async with await asyncio.start_server(serve, HOST, 0) as server:
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            await asyncio.gather(*serving)
