"""When the gateway reuses a connection to the server, and how it closes the others."""

import asyncio

import pytest

from parti_http1_client.pool import SPENT_MS
from tests.parti_gateway.rig import running_rig
from tests.parti_http1_client.endings import BODY, ENDINGS, is_in_time_wait, needs_linux

pytestmark = pytest.mark.usefixtures("connections_end")


@pytest.mark.parametrize("in_pieces", [False, True])
@pytest.mark.parametrize("name", ENDINGS)
async def test_waiting_requests_each_run_once_however_the_responses_end(name, in_pieces):
    """The server closes at the worst time: only after the next request may have been written."""
    ending, bodies, ran = ENDINGS[name], [b"1", b"2", b"3"], []
    async with running_rig(requests_max=1) as rig, asyncio.timeout(30):
        clients = [await rig.origin.send("/docs/a", "POST", body=body) for body in bodies]
        await rig.until(lambda: rig.owner.gateway.owner.streams == len(bodies))
        server = await rig.owner.accept()
        for _ in bodies:
            if ran and not ending.is_reused:
                server = await rig.owner.accept()
            ran.append((await server.read_request()).body)
            # A head frees the slot, so after a piece the next request takes a new connection.
            await ending.send(server, in_pieces=in_pieces and not ending.is_reused)
            if not (ending.is_reused or ending.closes_late):
                assert await server.ending() == (b"", "closed")
                server.close()
        responses = [await client.read_response("POST") for client in clients]
        assert rig.owner.accepted.empty()
    assert [each.body for each in responses] == [BODY] * len(bodies)
    assert sorted(ran) == bodies


async def test_a_connection_that_closes_late_stays_open_until_its_time(rig):
    client = await rig.origin.send("/docs/a", "POST", body=b"1")
    server, _ = await rig.owner.receive()
    await ENDINGS["aiohttp's stream"].send(server, in_pieces=True)
    assert (await client.read_response("POST")).body == BODY
    await rig.advance(SPENT_MS // 2)
    assert not server.reader.at_eof()
    await rig.advance(SPENT_MS // 2)
    assert await server.ending() == (b"", "closed")


@pytest.mark.parametrize("name", ["JSON with a length", "JSON in chunks"])
async def test_a_post_on_a_reused_connection_that_closes_is_not_sent_again(rig, name):
    client = await rig.origin.send("/docs/a", "POST", body=b"1")
    server, _ = await rig.owner.receive()
    await ENDINGS[name].send(server, in_pieces=True)
    assert (await client.read_response("POST")).body == BODY
    second = await rig.origin.send("/docs/a", "POST", body=b"2")
    assert (await server.read_request()).body == b"2"
    server.close()
    assert (await second.read_response("POST")).failure == (502, "WORKER_LOST", "unknown")
    assert rig.owner.accepted.empty()


@needs_linux
async def test_an_event_stream_leaves_no_port_in_time_wait(rig):
    await rig.origin.send("/docs/a", "POST", body=b"1")
    server, _ = await rig.owner.receive()
    await ENDINGS["a plain stream"].send(server, in_pieces=True)
    assert await server.ending() == (b"", "closed")
    server.writer.close()
    await server.writer.wait_closed()
    assert not is_in_time_wait(server)
