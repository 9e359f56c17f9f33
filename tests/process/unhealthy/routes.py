"""One member's route to a server, which a test can break."""

import asyncio
import socket
import subprocess

from tests.programs import program
from tests.support.relay import Relay, chunks

NFT_RULES = {"refused packets": "reject with tcp reset", "dropped packets": "drop"}


def has_own_network():
    return [name for _, name in socket.if_nameindex()] == ["lo"]


class Route(Relay):
    """A relay that can be "closed" or "silent". The faults of `NFT_RULES` need nftables."""

    def __init__(self, server_port):
        super().__init__(server_port)
        self.delay_s = 0.0
        self._fault = ""
        self._flowing = asyncio.Event()
        self._flowing.set()

    async def fail(self, fault):
        self._fault = fault
        if fault == "closed":
            await self.break_connections()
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

    async def serve(self, near, to_near):
        if self._fault != "closed":
            await super().serve(near, to_near)

    async def requests(self, reader):
        async for data in chunks(reader):
            await self._flowing.wait()
            await asyncio.sleep(self.delay_s)
            yield data

    replies = requests
