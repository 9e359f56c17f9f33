"""A TCP relay between a client and a broker, which alters the replies."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from tests.feeds.servers import Broker
from tests.support.relay import Relay

Alter = Callable[[asyncio.StreamReader], AsyncIterator[bytes]]


@contextlib.asynccontextmanager
async def relay(broker: Broker, alter: Alter) -> AsyncIterator[str]:
    """Yield the address of a relay that passes the broker's bytes through `alter`.

    A connection breaks when `alter` returns. Clients must close before the block ends.
    """
    async with Relay(broker.relayed_port, port=broker.port + 1) as altering:
        altering.replies = alter
        yield altering.address
        await altering.connections_ended()
