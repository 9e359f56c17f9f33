"""One member's route to a server, which a test can break."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import subprocess

from tests.process.ports import HOST
from tests.programs import program

NFT_RULES = {"refused packets": "reject with tcp reset", "dropped packets": "drop"}


def has_own_network():
    return [name for _, name in socket.if_nameindex()] == ["lo"]


class Route:
    """A relay that can be "closed" or "silent". The faults of `NFT_RULES` need nftables."""

    def __init__(self, server_port):
        self.port, self.delay_s = 0, 0.0
        self._server_port = server_port
        self._fault = ""
        self._flowing = asyncio.Event()
        self._serving = set()

    @contextlib.asynccontextmanager
    async def listening(self):
        self._flowing.set()
        server = await asyncio.start_server(self._accept, HOST, 0)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            server.close()
            await self.fail("closed")
            await asyncio.gather(*self._serving, return_exceptions=True)

    async def fail(self, fault):
        self._fault = fault
        if fault == "closed":
            for task in self._serving:
                task.cancel()
        elif fault == "silent":
            self._flowing.clear()
        else:
            rules = f"tcp dport {self.port} {NFT_RULES[fault]};"
            if fault == "dropped packets":
                rules += f"tcp sport {self.port} drop;"
            await self._nft(f"{{ chain c {{ type filter hook input priority 0; {rules} }}; }}")

    async def heal(self):
        if self._fault in NFT_RULES:
            await self._nft("", verb="delete")
        self._fault = ""
        self._flowing.set()

    async def _nft(self, body, verb="add"):
        assert has_own_network(), "rules are only for a namespace that the test has made"
        script = f"{verb} table inet route{self.port} {body}\n"
        command = [await asyncio.to_thread(program, "nft"), "-f", "-"]
        await asyncio.to_thread(subprocess.run, command, input=script, text=True, check=True)

    def _accept(self, near, to_near):
        if self._fault == "closed":
            to_near.close()
            return
        self._serving.add(task := asyncio.create_task(self._serve(near, to_near)))
        task.add_done_callback(self._serving.discard)

    async def _serve(self, near, to_near):
        with contextlib.closing(to_near), contextlib.suppress(OSError):
            far, to_far = await asyncio.open_connection(HOST, self._server_port)
            with contextlib.closing(to_far):
                await asyncio.gather(self._copy(near, to_far), self._copy(far, to_near))

    async def _copy(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                await self._flowing.wait()
                await asyncio.sleep(self.delay_s)
                writer.write(data)
