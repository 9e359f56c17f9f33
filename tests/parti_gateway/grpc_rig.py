"""The rig with the protocol gRPC: the test plays clients and servers frame by frame."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from tests.parti_gateway.rig import WAIT_S, empty_rig
from tests.support.raw_http2 import PREFACE, RawPeer, connect

ROUTES = ("/shop.Carts,header=X-Tenant", "/shop.New,mint", "/shop.Local,local", "/q,query=k")
ADD, FORGET = "/shop.Carts/Add", "/shop.Carts/Forget"
TENANT = ("x-tenant", "ada")
GRPC = {"speaks_grpc": True, "routes": routes_to_json(routes_from_flags(ROUTES))}
CANCEL, REFUSED_STREAM = 8, 7


class GrpcRig:
    """Wraps a `Rig`. `client` is connected to its origin."""

    def __init__(self, rig, stack):
        self.rig, self._stack = rig, stack
        self._seen = set()

    def __getattr__(self, name):
        return getattr(self.rig, name)

    async def connect(self, node=None, settings=None):
        address = (node or self.rig.origin).address
        return await self._stack.enter_async_context(connect(address, settings))

    async def accept(self, node=None, settings=None, **options):
        """Return the server's next connection, after greeting the gateway with these settings."""
        peer = await (node or self.rig.owner).accept()
        assert await peer.reader.readexactly(len(PREFACE)) == PREFACE
        server = RawPeer(peer.reader, peer.writer, settings, client=False, **options)
        server.reading = asyncio.create_task(server.read())
        self._stack.callback(server.reading.cancel)
        return server

    async def arrival(self, server):
        """Return the server's next call."""

        def new():
            return [each for each in server.streams.values() if each not in self._seen]

        await server.until(new, WAIT_S)
        self._seen.add(first := new()[0])
        return first

    async def begun(self, *fields, settings=None):
        """Open a call without ending its request; return the client's and the server's stream."""
        call = self.client.open(ADD, TENANT, *fields)
        self.server = await self.accept(settings=settings)
        return call, await self.arrival(self.server)

    async def round_trip(self):
        """Make a whole call, after which everything that was sent before it has arrived."""
        call = self.client.call(ADD, TENANT)
        (await self.arrival(self.server)).answer()
        assert (await call.over()).status == 0

    async def settled(self):
        """Wait until no gateway counts a call or a stream any more."""
        gateways = [node.gateway for node in self.rig.nodes.values()]
        await self.rig.until(
            lambda: not any(g.clients.grpc.calls + g.owner.streams for g in gateways)
        )


async def ending(call):
    """Return the status of a call that the gateway has ended, and whether it was executed."""
    await call.over()
    return call.status, call.fields.get("parti-executed")


@asynccontextmanager
async def grpc_rig(*, remote=True, **settings):
    async with empty_rig() as rig, AsyncExitStack() as stack:
        rig.origin, rig.other = await rig.add(**GRPC | settings), await rig.add(**GRPC | settings)
        rig.grant(rig.other if remote else rig.origin)
        made = GrpcRig(rig, stack)
        made.client = await made.connect()
        yield made
