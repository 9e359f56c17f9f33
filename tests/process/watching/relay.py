"""A relay in front of a member's peer port, which can break the connections of one other member."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from parti_common.net.addresses import split_address
from tests.process.ports import HOST

CHECK_EVERY_S = 0.2


class Relay:
    """Ends the connections that the process `hindered` dialled, once they are `lifetime_s` old."""

    def __init__(self, target: Callable[[], str]) -> None:
        self.hindered: int | None = None
        self.lifetime_s = 0.0
        self._target = target
        self._serving: set[asyncio.Task[None]] = set()

    @contextlib.asynccontextmanager
    async def listening(self) -> AsyncIterator[str]:
        server = await asyncio.start_server(self._accept, HOST, 0)
        try:
            yield f"{HOST}:{server.sockets[0].getsockname()[1]}"
        finally:
            server.close()
            for task in self._serving:
                task.cancel()
            await asyncio.gather(*self._serving, return_exceptions=True)

    def _accept(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        self._serving.add(task := asyncio.create_task(self._serve(near, to_near)))
        task.add_done_callback(self._serving.discard)

    async def _serve(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        loop, port = asyncio.get_running_loop(), to_near.get_extra_info("peername")[1]
        began_s = loop.time()

        def must_end() -> bool:
            is_old = loop.time() - began_s >= self.lifetime_s
            return self.hindered is not None and is_old and _dialled_from(self.hindered, port)

        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            stack.callback(to_near.close)
            if must_end():
                return
            far, to_far = await asyncio.open_connection(*split_address(self._target()))
            stack.callback(to_far.close)
            copies = [
                asyncio.create_task(_copy(*ends)) for ends in ((near, to_far), (far, to_near))
            ]
            for copy in copies:
                stack.callback(copy.cancel)
            while not (any(copy.done() for copy in copies) or must_end()):
                await asyncio.wait(copies, timeout=CHECK_EVERY_S, return_when="FIRST_COMPLETED")


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)


def _dialled_from(pid: int, port: int) -> bool:
    """Return whether the process has a TCP socket with this local port. gRPC's are of IPv6."""
    tables = [path for name in ("tcp", "tcp6") if (path := Path("/proc/net", name)).exists()]
    rows = (line.split() for table in tables for line in table.read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            if str(descriptor.readlink()) in sockets:
                return True
    return False
