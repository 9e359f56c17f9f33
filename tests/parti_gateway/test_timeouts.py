"""Idle peers and slow but steady ones, at the timeouts that the tests of the limits leave out."""

import asyncio

import pytest

from parti_gateway import limits
from parti_gateway.owner import grpc_pool
from tests.parti_gateway.grpc_rig import ADD, TENANT, ending, grpc_rig
from tests.parti_gateway.limit_helpers import round_trips, stalled_download
from tests.parti_gateway.wire import frame, request, response
from tests.support.raw_http2 import INITIAL_WINDOW, RESPONSE

UNAVAILABLE = 14
WIDE_OPEN = {INITIAL_WINDOW: 1 << 30}


async def test_a_body_may_take_any_time_if_it_never_pauses_too_long(rig):
    client = await rig.origin.send("/docs/a", "PUT", "Content-Length: 4\r\n")
    server = await rig.owner.accept()
    await server.read_until(b"\r\n\r\n")
    for _ in range(4):
        await rig.advance(limits.STALL_MS - 1)
        client.send(b"x")
        await server.read(1)
    server.send(response())
    assert (await client.read_response()).status == 200


async def test_a_connection_stays_open_while_its_requests_follow_in_time(rig):
    client = await rig.origin.connect()
    for _ in range(3):
        client.send(request("/docs/a"))
        (await rig.owner.receive())[0].send(response())
        assert (await client.read_response()).status == 200
        await rig.advance(limits.IDLE_MS - 1)
    await rig.advance(1)
    assert await client.ending() == (b"", "closed")


async def test_an_idle_websocket_and_an_idle_response_have_no_timeout(rig):
    socket, socket_server = await rig.websocket()
    client = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    server.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na")
    await client.read_until(b"\r\n\r\na")
    for _ in range(10):
        await rig.advance(limits.IDLE_MS)
    server.send(b"b")
    socket_server.send(frame(b"late"))
    assert (await client.read(1), (await socket.read_frame())[1]) == (b"b", b"late")


@pytest.mark.slow
async def test_a_client_that_reads_nothing_is_reset(rig):
    client, _ = await stalled_download(rig)
    await until_cut(rig, rig.origin, lambda: round_trips(rig))
    assert (await client.ending())[1] == "reset"


async def test_a_grpc_connection_stays_open_while_its_calls_follow_in_time(calls):
    call, served = await calls.begun()
    served.answer()
    await call.over()
    for _ in range(3):
        await calls.advance(limits.IDLE_MS - 1)
        await calls.round_trip()
    assert not calls.client.goaways


@pytest.mark.parametrize("reader", ["client", "server"])
async def test_a_grpc_peer_that_opens_its_window_but_never_reads_its_socket_is_reset(calls, reader):
    calls.client = await calls.connect(settings=WIDE_OPEN)
    call, served = await calls.begun(settings=WIDE_OPEN)
    served.headers(*RESPONSE)
    deaf, writer = (call, served) if reader == "client" else (served, call)
    deaf.peer.writer.transport.pause_reading()

    async def write():
        writer.write(bytes(0 if writer.unsent else 1 << 20))
        await asyncio.sleep(0.002)

    await until_cut(calls, calls.origin if reader == "client" else calls.owner, write)
    await writer.over()


async def test_a_call_for_which_the_server_has_no_room_fails_after_the_wait_time(calls):
    call = calls.client.call(ADD, TENANT)
    await calls.owner.accept()  # the server accepts the connection, and never greets
    await calls.advance(grpc_pool.WAIT_MS)
    await calls.until_waiting()
    await calls.advance(5_000)
    assert await ending(call) == (UNAVAILABLE, "no")


async def test_requests_and_calls_wait_for_an_owner_until_the_extra_time_ends(connections_end):
    async with grpc_rig(wait_ms=1_000, extra_wait_ms=750) as calls:
        calls.publish(None)
        call = calls.client.call(ADD, TENANT)
        client = await calls.origin.send("/q?k=a")
        await calls.until_waiting(2)
        await calls.advance(1_749)
        await calls.until_waiting(2)
        await calls.advance(1)
        assert await ending(call) == (UNAVAILABLE, "no")
        assert (await client.read_response()).status == 503


async def until_cut(rig, node, work):
    """Let time pass between rounds of `work`, until the node has cut a peer as stalled."""
    began_ms = rig.now_ms
    async with asyncio.timeout(30):
        while not node.cuts():
            await work()
            await rig.advance(limits.STALL_MS // 10)
    assert node.cuts() == {"stalled": 1}
    assert rig.now_ms - began_ms >= limits.STALL_MS
