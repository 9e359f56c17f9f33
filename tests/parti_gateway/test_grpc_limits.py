"""Slow, numerous and flooding gRPC clients harm only themselves."""

import asyncio

import pytest

from parti_gateway import limits
from parti_gateway.owner import grpc_pool
from tests.parti_gateway import fuzz_grpc
from tests.parti_gateway.grpc_rig import ADD, CANCEL, TENANT, ending, grpc_rig
from tests.support.raw_http2 import INITIAL_WINDOW, RESPONSE, WINDOW_BYTES

UNAVAILABLE, ENHANCE_YOUR_CALM = 14, 11
MUCH = bytes(2 << 20)


async def unread_response(rig):
    """Return both ends of a call whose client reads nothing, once all windows are full."""
    call, served = await rig.begun()
    call.reads = False
    served.headers(*RESPONSE)
    served.write(MUCH)
    await rig.until(lambda: len(MUCH) - len(served.unsent) >= limits.WINDOW_BYTES)
    for _ in range(3):
        await rig.round_trip()
    return call, served


async def test_a_slow_reader_holds_back_its_server_but_no_other_call(calls):
    call, served = await unread_response(calls)
    assert len(MUCH) - len(served.unsent) <= limits.WINDOW_BYTES + WINDOW_BYTES
    call.reads = True
    call.grant(len(call.data))
    await calls.client.until(lambda: len(call.data) == len(MUCH))


async def test_a_slow_server_holds_back_its_client_but_no_other_call(calls):
    call, served = await calls.begun()
    served.reads = False
    call.write(MUCH)
    for _ in range(5):
        await calls.round_trip()
    assert len(MUCH) - len(call.unsent) <= limits.WINDOW_BYTES + WINDOW_BYTES
    served.reads = True
    served.grant(len(served.data))
    await calls.server.until(lambda: len(served.data) == len(MUCH))


async def upload_that_holds_the_window(rig):
    """Return a server whose first connection has no window left, as tonic's after an upload."""
    upload = rig.client.open(ADD, TENANT)
    server = await rig.accept(settings={INITIAL_WINDOW: 2 * WINDOW_BYTES}, more_window=1)
    served = await rig.arrival(server)
    served.reads = False
    upload.write(bytes(WINDOW_BYTES + 1))
    await server.until(lambda: len(served.data) > WINDOW_BYTES)
    return server


async def test_a_call_takes_another_connection_only_while_the_window_is_closed(calls):
    first = await upload_that_holds_the_window(calls)
    call = calls.client.call(ADD, TENANT)
    (await (await calls.arrival(await calls.accept())).over()).answer()
    assert (await call.over()).status == 0
    first.grant(100)
    await calls.until(calls.owner.gateway.owner._calls.connections[0].http2.can_send)
    calls.server = first
    await calls.round_trip()


@pytest.mark.parametrize("obstacle", ["limit", "silence", "hang-up"])
async def test_without_another_connection_a_call_waits_for_the_window(calls, monkeypatch, obstacle):
    if obstacle == "limit":
        monkeypatch.setattr(grpc_pool, "CONNECTIONS_MAX", 1)
    server = await upload_that_holds_the_window(calls)
    call = calls.client.call(ADD, TENANT)
    await calls.until(lambda: calls.owner.gateway.owner._calls.waiting)
    if obstacle == "hang-up":
        (await calls.owner.accept()).close()
    else:
        await calls.advance(grpc_pool.WAIT_MS)
    served = await calls.arrival(server)
    server.grant(100)
    (await served.over()).answer()
    assert (await call.over()).status == 0
    assert obstacle != "limit" or calls.owner.accepted.empty()


@pytest.mark.parametrize("reader", ["client", "server"])
async def test_a_closed_window_is_back_pressure_however_long_it_lasts(calls, reader):
    if reader == "client":
        slow, _ = await unread_response(calls)
    else:
        call, slow = await calls.begun()
        slow.reads = False
        call.write(MUCH)
    for _ in range(6):
        await calls.round_trip()
        await calls.advance(limits.STALL_MS)
    slow.reads = True
    slow.grant(len(slow.data))
    await slow.peer.until(lambda: slow.data == MUCH)
    assert calls.origin.cuts() == calls.owner.cuts() == {}


async def test_a_finished_response_waits_for_its_reader_but_counts_against_the_memory(calls):
    calls.client = await calls.connect(settings={INITIAL_WINDOW: 0})
    call, served = await calls.begun()
    served.answer(b"unread")
    await calls.until(lambda: call.blocks and not calls.owner.gateway.owner.streams)
    for _ in range(2):
        await calls.advance(limits.STALL_MS)
    assert calls.origin.gateway.clients.grpc.calls == 1
    calls.origin.gateway.context.buffers.bytes_max = 0
    await calls.advance()
    assert await ending(call) == (UNAVAILABLE, "unknown")
    await calls.settled()


async def test_unread_responses_count_against_the_memory_limit(calls):
    call, _ = await unread_response(calls)
    calls.origin.gateway.context.buffers.bytes_max = 100_000
    await calls.advance()
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert call.fields["parti-reason"] == "OVERLOADED"
    assert calls.origin.cuts() == {"memory": 1}
    await calls.round_trip()


async def test_unread_requests_count_against_the_memory_limit(calls):
    call, served = await calls.begun()
    served.reads = False
    call.write(MUCH)
    for _ in range(5):
        await calls.round_trip()
    calls.owner.gateway.context.buffers.bytes_max = 10_000
    await calls.advance()
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert calls.owner.cuts() == {"memory": 1}


async def test_waiting_requests_count_against_the_memory_limit(calls):
    calls.publish(None)
    calls.origin.gateway.context.buffers.bytes_max = 100_000
    first, _ = (calls.client.call(ADD, TENANT, body=bytes(60_000)) for _ in range(2))
    origin = calls.origin.gateway
    await calls.until(lambda: origin.context.counts.bytes_in > 120_000)
    await calls.advance()
    assert await ending(first) == (UNAVAILABLE, "no")
    assert len(origin.dispatcher.waiting) == 1


@pytest.mark.usefixtures("connections_end")
async def test_calls_count_as_clients_and_idle_connections_make_room():
    async with grpc_rig(clients_max=4) as rig:
        idle = await rig.connect()
        call, _ = await rig.begun()
        for _ in range(2):
            rig.client.open(ADD, TENANT)
            await rig.arrival(rig.server)
        await idle.until(lambda: idle.closed)
        refused = rig.client.call(ADD, TENANT)
        assert await ending(refused) == (UNAVAILABLE, "no")
        assert refused.fields["parti-reason"] == "OVERLOADED"
        assert "limit of 4 clients" in refused.fields["grpc-message"]
        response = await (await rig.origin.connect()).read_response()
        assert response.status == 503
        assert b"limit of 4 clients" in response.body
        call.cancel()
        await rig.round_trip()


@pytest.mark.slow
async def test_a_flood_of_resets_closes_only_its_connection(calls):
    call, served = await calls.begun()
    flooder = await calls.connect()
    with flooder.one_write():
        for _ in range(2 * limits.CALLS_PER_CONNECTION_MAX + 1):
            flooder.open(ADD, TENANT).cancel()
    await flooder.until(lambda: flooder.closed)
    assert [code for _, code in flooder.goaways] == [ENHANCE_YOUR_CALM]
    assert calls.origin.cuts() == {"flood": 1}
    served.answer()
    assert (await call.over()).status == 0
    await calls.settled()


def test_the_seeds_of_the_fuzzer_reach_the_server_and_leave_nothing_behind():
    with fuzz_grpc.conversations() as converse:
        assert all(converse(seed) for seed in fuzz_grpc.seeds())


async def test_a_connection_without_calls_is_closed_with_goaway(calls):
    await calls.advance(limits.IDLE_MS)
    await calls.client.until(lambda: calls.client.closed)
    assert calls.client.goaways == [(0, 0)]


@pytest.mark.parametrize("has_closed_window", [False, True])
async def test_a_client_that_answers_no_ping_loses_its_calls(calls, has_closed_window):
    _, served = await (unread_response(calls) if has_closed_window else calls.begun())
    calls.client.writer.transport.pause_reading()
    for _ in range((limits.PING_AFTER_MS + limits.STALL_MS) // 1_000 + 2):
        await calls.advance(1_000)
        await asyncio.sleep(0)
    assert (await served.over()).reset == CANCEL
