"""Slow, silent and numerous clients are dropped without harm to the others."""

import asyncio
import socket
import sys

import pytest

from parti_gateway import control, limits
from tests.parti_gateway import fuzz_grpc, fuzz_http
from tests.parti_gateway.limit_helpers import LARGE, round_trips, stalled_download
from tests.parti_gateway.rig import running_rig
from tests.parti_gateway.wire import frame, request, response

pytestmark = pytest.mark.usefixtures("connections_end")

# A stream's window, the reads that overshoot it, and the step of its acknowledgements.
STREAM_BYTES_MAX = limits.WINDOW_BYTES + (512 << 10) + limits.WINDOW_UPDATE_BYTES


@pytest.mark.slow_cases
async def test_a_slow_reader_holds_up_no_other_stream_and_loses_nothing(either_rig):
    client, stalled = await stalled_download(either_rig)
    await round_trips(either_rig)
    assert stalled.unsent_bytes() <= STREAM_BYTES_MAX
    assert (await client.read_response()).body == bytes(LARGE)


async def test_a_reader_whose_buffer_has_drained_between_two_ticks_is_not_stalled(rig):
    _, slow = await stalled_download(rig)
    await round_trips(rig, 200)
    await rig.advance()
    await rig.advance(limits.STALL_MS - 1_000)
    slow.resume_writing()  # the transport's calls when its buffer empties and fills again
    slow.pause_writing()
    await rig.advance(2_000)
    assert "stalled" not in rig.origin.cuts()


@pytest.mark.slow_cases
@pytest.mark.skipif(sys.platform != "linux", reason="it depends on the sizes of kernel buffers")
@pytest.mark.parametrize("reader", ["client", "server"])
async def test_a_slow_but_steady_reader_is_not_stalled(rig, reader):
    body = bytes(LARGE if reader == "server" else 0)
    rig.owner.server.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
    client = await rig.origin.send("/docs/a", "PUT", body=body)
    client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
    server = await rig.owner.accept()
    if reader == "client":
        await server.read_request()
        server.send(response(bytes(LARGE)))
    for _ in range(4):  # about 8 kB a second
        await round_trips(rig, 50)
        await rig.advance(limits.STALL_MS * 2 // 3)
        await (client if reader == "client" else server).read(320 << 10)
    assert rig.origin.cuts() == rig.owner.cuts() == {}


async def test_the_kernel_probes_an_idle_client(rig):
    await rig.websocket()
    (client,) = rig.origin.gateway.clients.open
    held = client._transport.get_extra_info("socket")
    assert held.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    if sys.platform == "linux":
        assert held.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 60


@pytest.mark.slow_cases
async def test_a_slow_server_holds_up_no_other_stream_and_loses_nothing(either_rig):
    rig = either_rig
    await rig.origin.send("/docs/a", "PUT", body=bytes(LARGE))
    server = await rig.owner.accept()
    await rig.until(lambda: any(each.unsent_bytes() for each in rig.owner.gateway.owner.responding))
    (delivery,) = rig.owner.gateway.owner.responding
    await round_trips(rig, 200)
    assert delivery.unsent_bytes() <= STREAM_BYTES_MAX
    assert (await server.read_request()).body == bytes(LARGE)


@pytest.mark.slow
async def test_beyond_the_memory_limit_the_reader_that_stalled_first_is_reset(rig):
    slowest, _ = await stalled_download(rig)
    await round_trips(rig, 200)
    await rig.advance()
    other, stalled = await stalled_download(rig)
    await round_trips(rig, 200)
    rig.origin.gateway.context.buffers.bytes_max = stalled.unsent_bytes()
    await rig.advance()
    assert rig.origin.cuts() == {"memory": 1}
    assert (await slowest.ending())[1] == "reset"
    assert len((await other.read_response()).body) == LARGE


@pytest.mark.slow_cases
async def test_the_memory_limit_is_applied_between_ticks_when_much_data_passes(either_rig):
    rig = either_rig
    slowest, _ = await stalled_download(rig)
    client, server = await rig.websocket()
    rig.origin.gateway.context.buffers.bytes_max = 0
    piece = bytes(limits.SMALL_BYTES)
    for _ in range(limits.UNCHECKED_BYTES_MAX // len(piece)):
        server.send(frame(piece))
        await client.read_frame()
    assert rig.origin.cuts() == {"memory": 1}
    assert (await slowest.ending())[1] == "reset"


async def test_a_head_must_be_complete_in_time_however_it_trickles(rig):
    silent, slow = await rig.origin.connect(), await rig.origin.connect()
    await rig.until(lambda: len(rig.origin.gateway.clients.open) == 2)
    await rig.advance(limits.HEAD_MS - 1)
    slow.send(b"GET /docs/a HT")
    await rig.until(lambda: rig.origin.gateway.context.counts.bytes_in)
    assert len(rig.origin.gateway.clients.open) == 2
    await rig.advance(1)
    assert await silent.ending() == await slow.ending() == (b"", "reset")


async def test_a_body_must_make_progress_but_a_response_may_take_any_time(rig):
    uploading = await rig.origin.send("/docs/a", "PUT", "Content-Length: 9\r\n")
    await (await rig.owner.accept()).read_until(b"\r\n\r\n")
    waiting = await rig.origin.send("/docs/a", "PUT", body=b"all")
    server, _ = await rig.owner.receive()
    await rig.advance(limits.STALL_MS)
    assert await uploading.ending() == (b"", "reset")
    await rig.advance(10 * limits.IDLE_MS)
    server.send(response())
    assert (await waiting.read_response()).status == 200
    await rig.advance(limits.IDLE_MS)
    assert await waiting.ending() == (b"", "closed")


async def test_an_oversized_head_gets_431_although_the_client_keeps_sending(rig):
    client = await rig.origin.send("/docs/a", headers=f"X: {'x' * (4 << 20)}\r\n")
    assert (await client.read_response()).failure == (431, "INVALID_ARGUMENT", "no")


async def test_pipelined_input_is_not_read_without_bound(rig):
    client = await rig.origin.connect()
    client.send(request("/docs/a") * (LARGE // 64))
    await rig.owner.receive()
    (flooding,) = rig.origin.gateway.clients.open
    await round_trips(rig, 200)
    assert flooding.held_bytes() <= limits.HEAD_BYTES_MAX + (256 << 10)


async def test_at_the_limit_silent_clients_make_room_and_busy_ones_do_not():
    async with running_rig(clients_max=2) as rig:
        silent = await rig.origin.connect()
        await rig.websocket()
        await rig.websocket()
        assert await silent.ending() == (b"", "reset")
        refused = await rig.origin.connect()
        assert (await refused.read_response()).failure == (503, "OVERLOADED", "no")


async def test_at_the_limit_a_body_that_pauses_makes_room():
    async with running_rig(clients_max=1) as rig:
        slow = await rig.origin.send("/docs/a", "PUT", "Content-Length: 9\r\n")
        await (await rig.owner.accept()).read_until(b"\r\n\r\n")
        assert (await (await rig.origin.connect()).read_response()).status == 503
        await rig.advance(limits.TRICKLE_MS)
        await rig.websocket()
        assert await slow.ending() == (b"", "reset")


class Waiting:
    key = b"a"


async def test_requests_for_one_partition_leave_room_for_those_of_others(rig):
    rig.origin.apply(control.TableRows(64, [(each, each, 0, 1) for each in range(64)], {}))
    waiting = rig.origin.gateway.dispatcher.waiting
    waiting.update({Waiting(): None for _ in range(limits.WAITING_MAX)})
    assert (await (await rig.origin.connect()).ask("/docs/a")).status == 503
    await rig.origin.send("/docs/b")
    await rig.until_waiting(limits.WAITING_MAX + 1)
    waiting.update({Waiting(): None for _ in range(limits.WAITING_RESERVE - 1)})
    assert (await (await rig.origin.connect()).ask("/docs/b")).status == 503


async def test_requests_beyond_the_waiting_limit_are_refused_at_once(rig):
    rig.publish(None)
    others = limits.WAITING_MAX - 1
    rig.origin.gateway.dispatcher.waiting.update({Waiting(): None for _ in range(others)})
    first = await rig.origin.send("/docs/a")
    await rig.until_waiting(others + 1)
    second = await rig.origin.send("/docs/a")
    assert (await second.read_response()).failure == (503, "OVERLOADED", "no")
    first.close()
    await rig.until_waiting(others)


@pytest.mark.slow_cases
async def test_many_large_streams_share_a_congested_link(either_rig):
    rig, body = either_rig, bytes(range(256)) * 4096

    async def echo() -> None:
        server, received = await rig.owner.receive()
        server.send(response(received.body, headers="Connection: close\r\n"))

    clients = [await rig.origin.send("/docs/a", "PUT", body=body) for _ in range(24)]
    await asyncio.gather(*(echo() for _ in clients))
    answers = await asyncio.gather(*(client.read_response() for client in clients))
    assert [answer.body == body for answer in answers] == [True] * len(clients)


@pytest.mark.slow
def test_most_seeds_of_the_fuzzer_reach_the_server_and_all_leave_nothing_behind():
    with fuzz_grpc.conversations(fuzz_http.HttpConversation) as converse:
        served = [converse(seed) for seed in fuzz_http.seeds()]
    assert served.count(0) < len(served) / 3
