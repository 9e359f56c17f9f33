"""Gateways in the test's own event loop, on loopback and in virtual time.

The test plays the sidecars and the servers. Time passes, and gateways tick, only in `advance`.
"""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from parti_gateway import control
from parti_gateway.access_log import AccessLog
from parti_gateway.context import Context
from parti_gateway.gateway import Gateway
from parti_gateway.limits import CLIENTS_MAX, TICK_MS
from parti_gateway.links.network import Network
from tests.parti_gateway.wire import SWITCHING, UPGRADE, Message, Peer, request

ROUTES = ("/docs/{key}", "/api,header=X-Tenant", "/new,cookie=sid,mint", "/static,local")
WAIT_S = 30.0
FOREVER_MS = 1 << 40


class Node:
    """One member: its gateway, and the connections that its server has accepted."""

    def __init__(self, rig: Rig, member: int) -> None:
        self.rig, self.member = rig, member
        self.log_lines: list[bytes] = []
        self.notices: list[control.Notice] = []
        self.unread: list[control.Order] = []  # sent by the sidecar, but not read yet
        self.accepted: asyncio.Queue[Peer] = asyncio.Queue()

    async def start(self, network: Network, clients_max: int, **settings) -> None:
        self.server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        given = {
            "routes": routes_to_json(routes_from_flags(ROUTES)),
            "server_host": "127.0.0.1",
            "server_port": self.server.sockets[0].getsockname()[1],
        }
        log = AccessLog(self._write_log, f"m{self.member}", as_json=True)
        context = Context(control.Settings(**given | settings), self.rig.now, self._notify, log)
        self.gateway = Gateway(context, network, self._read_orders, clients_max)
        for_clients, for_links = (socket.create_server(("127.0.0.1", 0)) for _ in range(2))
        self.address = f"127.0.0.1:{for_clients.getsockname()[1]}"
        self.link_port = for_links.getsockname()[1]
        await self.gateway.listen(for_clients, for_links)
        self.apply(control.Identity("test", 0, self.member), control.Lease(FOREVER_MS))

    def apply(self, *orders: control.Order) -> None:
        for order in orders:
            self.gateway.apply(order)

    def noticed(self, kind: type) -> list:
        return [notice for notice in self.notices if isinstance(notice, kind)]

    def logged(self) -> list[dict]:
        """Return the lines of the access log."""
        self.gateway.context.access_log.flush()
        return [json.loads(line) for line in self.log_lines]

    def _write_log(self, lines: bytes) -> bool:
        self.log_lines += lines.splitlines()
        return True

    def cuts(self) -> dict[str, int]:
        return dict(self.gateway.context.counts.cuts) | {
            reason: count
            for each in self.noticed(control.Report)
            for reason, count in each.cuts.items()
        }

    async def connect(self) -> Peer:
        self.rig.peers.append(await Peer.connect(self.address))
        return self.rig.peers[-1]

    async def send(self, *arguments, **named) -> Peer:
        """Connect a new client, and send a request."""
        client = await self.connect()
        client.send(request(*arguments, **named))
        return client

    async def receive(self) -> tuple[Peer, Message]:
        """Return the server's next new connection with its first request."""
        server = await self.accept()
        return server, await server.read_request()

    async def accept(self) -> Peer:
        async with asyncio.timeout(WAIT_S):
            return await self.accepted.get()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.rig.peers.append(Peer(reader, writer))
        self.accepted.put_nowait(self.rig.peers[-1])

    def _read_orders(self) -> None:
        while self.unread:
            self.apply(self.unread.pop(0))

    def _notify(self, notice: control.Notice) -> None:
        self.notices.append(control.NOTICES.decode(control.encode(notice)[4:]))
        if isinstance(notice, control.Locate):
            port = self.rig.nodes[notice.member].link_port
            located = control.Located(notice.member, "127.0.0.1", port)
            asyncio.get_running_loop().call_soon(self.apply, located)


class Rig:
    """Members of a cluster with one partition. Clients use `origin`; at first `owner` owns it."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000
        self.nodes: dict[int, Node] = {}
        self.peers: list[Peer] = []
        self.sessions: dict[int, int] = {}
        self.epoch = 0

    def now(self) -> int:
        return self.now_ms

    async def add(self, network=None, clients_max: int = CLIENTS_MAX, **settings) -> Node:
        node = self.nodes[len(self.nodes) + 1] = Node(self, len(self.nodes) + 1)
        self.sessions[node.member] = node.member
        await node.start(network or Network(), clients_max, **settings)
        return node

    def publish(self, owner: Node | None) -> None:
        """Show the partition's owner in every member's table."""
        row = (0, 0, owner.member if owner else 0, self.epoch)
        names = {member: f"m{member}" for member in self.nodes}
        for node in self.nodes.values():
            node.apply(control.TableRows(1, [row], dict(self.sessions), names))

    def grant(self, owner: Node) -> None:
        self.epoch += 1
        self.owner = owner
        owner.apply(control.Start(0, self.epoch))
        self.publish(owner)

    def revoke(self, within_ms: int = 9_000, begun_ms_ago: int = 0, requests_ms: int = 0) -> None:
        """Revoke the epoch at its owner; the tables do not show that yet."""
        times = self.now_ms - begun_ms_ago, self.now_ms + within_ms, self.now_ms + requests_ms
        self.owner.apply(control.Revoke(0, self.epoch, *times))

    async def advance(self, duration_ms: int = TICK_MS) -> None:
        self.now_ms += duration_ms
        for node in self.nodes.values():
            node.gateway.tick()
        await asyncio.sleep(0)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition, while virtual time stands still."""
        async with asyncio.timeout(WAIT_S):
            while not condition():  # noqa: ASYNC110 - the gateway has no events
                await asyncio.sleep(0.001)

    async def until_waiting(self, count: int = 1) -> None:
        await self.until(lambda: len(self.origin.gateway.dispatcher.waiting) == count)

    async def websocket(self) -> tuple[Peer, Peer]:
        """Open a WebSocket; return the client's and the server's end."""
        client = await self.origin.send("/docs/a", headers=UPGRADE)
        server, _ = await self.owner.receive()
        server.send(SWITCHING)
        assert (await client.read_response()).status == 101
        return client, server


@asynccontextmanager
async def empty_rig() -> AsyncIterator[Rig]:
    rig = Rig()
    try:
        yield rig
    finally:
        for node in rig.nodes.values():
            await node.gateway.close()
        for _ in range(5):  # lets connections that are being accepted reach their protocols
            await asyncio.sleep(0)
        for node in rig.nodes.values():
            node.server.close()
        for peer in rig.peers:
            peer.close()


@asynccontextmanager
async def running_rig(*, remote: bool = True, **settings) -> AsyncIterator[Rig]:
    """Yield a rig with two members; the origin owns the partition itself unless `remote`."""
    async with empty_rig() as rig:
        rig.origin, rig.other = await rig.add(**settings), await rig.add(**settings)
        rig.grant(rig.other if remote else rig.origin)
        yield rig
