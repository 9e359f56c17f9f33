"""Requests that fill the gateway's limits."""

from tests.parti_gateway.wire import frame, response

LARGE = 32 << 20  # more than the kernel's buffers hold


async def stalled_download(rig):
    """Start a download that its client does not read; return when the owner has stopped reading."""
    client = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    (delivery,) = list(rig.owner.gateway.owner.responding)[-1:]
    server.send(response(bytes(LARGE)))
    (stalled,) = (
        each
        for each in rig.origin.gateway.clients.open
        if each.exchange and not each.exchange.is_answered
    )
    await rig.until(lambda: stalled.is_write_paused and delivery._credit <= 0)
    return client, stalled


async def round_trips(rig, count: int = 20) -> None:
    client, server = await rig.websocket()
    for _ in range(count):
        server.send(frame(b"ping"))
        assert (await client.read_frame())[1] == b"ping"


LAST = response(headers="Connection: close\r\n")  # so that each request has a new connection
OVERLOADED = (503, "OVERLOADED", "no")


async def until_open(rig, count):
    await rig.until(lambda: rig.owner.gateway.owner.streams == count)
