"""A relay in front of a member's peer port, which can break the connections of one other member."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from parti_common.net.addresses import split_address
from tests.support.relay import Relay

CHECK_EVERY_S = 0.2


class HinderingRelay(Relay):
    """Ends the connections that the process `hindered` dialled, once they are `lifetime_s` old."""

    def __init__(self, target: Callable[[], str]) -> None:
        super().__init__()
        self.hindered: int | None = None
        self.lifetime_s = 0.0
        self._find_target = target

    async def serve(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        loop, port = asyncio.get_running_loop(), to_near.get_extra_info("peername")[1]
        began_s = loop.time()

        def must_end() -> bool:
            is_old = loop.time() - began_s >= self.lifetime_s
            return self.hindered is not None and is_old and _dialled_from(self.hindered, port)

        if must_end():
            return
        self.target = split_address(self._find_target())[1]
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(super().serve(near, to_near))
            while not (serving.done() or must_end()):
                await asyncio.wait([serving], timeout=CHECK_EVERY_S)
            serving.cancel()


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
