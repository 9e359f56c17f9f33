"""A relay network that carries all peer API calls and streams between the sidecars.

A member listens on 127.0.0.1 but advertises `VIA`, another loopback address, with the same ports.
This network listens there and relays. It asks the kernel which member dialled, so that gRPC calls,
streams and snapshots can all be attributed to a pair of members.

A cut holds bytes instead of dropping them, as TCP would retransmit them. The relay's kernel still
acknowledges them, so the sidecars see every cut as silence.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import cast

from tests.process.chaos.diallers import dialler
from tests.process.chaos.relay import Relay
from tests.process.chaos.ways import CLEAR, Condition, Way

VIA = "127.0.1.1"
HOST = "127.0.0.1"
UNKNOWN_DIALLER = ""  # the name of a dialler that is not a member

Pair = tuple[str, str]


class Network:
    """Relays between members; `processes` gives the names of the processes that may dial."""

    def __init__(self, processes: Callable[[], Mapping[int, str]]) -> None:
        self._processes = processes
        self._ways: dict[Pair, Way] = {}
        self._relays: dict[Relay, Pair] = {}
        self._servers: dict[str, list[asyncio.Server]] = {}
        self._opening: set[asyncio.Task[None]] = set()
        self._refuses = False

    # --- listeners ---

    async def add(self, member: str, ports: Iterable[int]) -> None:
        """Listen on these ports for a member; repeated calls add ports."""
        loop = asyncio.get_running_loop()
        servers = self._servers.setdefault(member, [])
        for port in ports:
            server = await loop.create_server(partial(_Arrival, self, member, port), VIA, port)
            servers.append(server)

    def refuse(self) -> None:
        """Reset all current and future connections."""
        self._refuses = True
        for task in self._opening:
            task.cancel()
        for relay in list(self._relays):
            relay.reset()

    async def close(self) -> None:
        """Close all listeners and connections.

        The diallers must have exited: asyncio leaks connections that it accepts while closing.
        """
        self.refuse()
        for servers in self._servers.values():
            for server in servers:
                server.close()
        if self._opening:
            await asyncio.wait(self._opening)

    # --- faults ---

    def way(self, source: str, target: str) -> Way:
        """Return the one-way link from one member to another."""
        return self._ways.setdefault((source, target), Way())

    def change(self, pairs: Iterable[Pair], condition: Condition) -> None:
        """Apply a condition to the link of each (source, target) pair."""
        for source, target in pairs:
            self.way(source, target).change(condition)

    def heal(self) -> None:
        """Clear all conditions, and reset half-open connections so that both sides see the
        break.
        """
        for way in self._ways.values():
            way.change(CLEAR)
        for relay in list(self._relays):
            if relay.is_half_open:
                relay.reset()

    def between(self, one: str, other: str) -> list[Relay]:
        """Return the connections between two members, dialled in either direction."""
        return [relay for relay, pair in self._relays.items() if set(pair) == {one, other}]

    # --- incoming connections ---

    def arrived(self, member: str, port: int, transport: asyncio.Transport) -> None:
        """Identify the dialler of an accepted connection, and relay it once its link is not cut."""
        if self._refuses:
            transport.abort()
            return
        source = self._name_of(transport)
        there, back = self.way(source, member), self.way(member, source)
        relay = Relay(there, back, self._forget)
        self._relays[relay] = (source, member)
        transport.set_protocol(relay.near)
        relay.near.connection_made(transport)
        task = asyncio.create_task(self._dial(relay, there, port))
        self._opening.add(task)
        task.add_done_callback(self._opening.discard)

    async def _dial(self, relay: Relay, there: Way, port: int) -> None:
        try:
            await there.passable()
            if not relay.far.gone:
                await asyncio.get_running_loop().create_connection(lambda: relay.far, HOST, port)
        except OSError:
            relay.reset()

    def _name_of(self, transport: asyncio.Transport) -> str:
        """Return the member that dialled, or `UNKNOWN_DIALLER` if none is found."""
        peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        processes = self._processes()
        pid = dialler(peer[:2], own[:2], processes)
        return UNKNOWN_DIALLER if pid is None else processes[pid]

    def _forget(self, relay: Relay) -> None:
        self._relays.pop(relay, None)


class _Arrival(asyncio.Protocol):
    """The protocol of a newly accepted connection, which hands it over to a relay."""

    def __init__(self, network: Network, member: str, port: int) -> None:
        self._network = network
        self._member = member
        self._port = port

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        stream = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        self._network.arrived(self._member, self._port, stream)
