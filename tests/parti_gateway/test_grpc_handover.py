"""gRPC calls when their epoch, their lease or their gateway ends."""

import socket

import pytest

from parti_gateway import control, limits
from parti_gateway.owner.grpc_delivery import FLUSH_MS
from tests.parti_gateway.grpc_rig import ADD, CANCEL, TENANT, ending
from tests.support.raw_http2 import INITIAL_WINDOW, RESPONSE, message

UNAVAILABLE = 14
LAST_STREAM_MAX = (1 << 31) - 1


def end_lease(rig):
    """Let the owner's lease end, without a tick that would notice."""
    rig.owner.apply(control.Lease(rig.now_ms + 1_000))
    rig.rig.now_ms += 1_000


async def fill_the_socket(rig):
    """Return a call whose server has stopped reading, with data that the socket does not accept."""
    # The kernel does not grow a buffer whose size has been set.
    rig.owner.server.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    call, served = await rig.begun(settings={INITIAL_WINDOW: 1 << 30})
    rig.server.writer.transport.pause_reading()
    (connection,) = rig.owner.gateway.owner._calls.connections
    connection._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 192 << 10)
    call.write(bytes(12 << 20))
    await rig.until(connection.unsent_bytes)
    # The socket now holds far more than this, so late acknowledgements make no room.
    connection._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 << 10)
    return call, served, connection


async def test_a_window_that_opens_after_the_lease_releases_no_byte(calls):
    call, served = await calls.begun(settings={INITIAL_WINDOW: 0})
    call.write(message(b"stale"))
    await calls.round_trip()
    end_lease(calls)
    served.grant(100)
    await calls.server.until(lambda: calls.server.closed)
    assert served.data == b""
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert calls.owner.cuts() == {"lease_ended": 1}


async def test_no_byte_is_written_after_the_lease(calls):
    call, served = await calls.begun()
    end_lease(calls)
    call.write(message(b"stale"))
    await calls.server.until(lambda: calls.server.closed)
    assert served.data == b""


async def test_no_answer_passes_after_the_lease(calls):
    call, served = await calls.begun()
    end_lease(calls)
    served.answer(b"stale")
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert call.data == b""


async def test_a_full_socket_that_drains_after_the_lease_gets_no_further_byte(calls):
    call, _, connection = await fill_the_socket(calls)
    end_lease(calls)
    calls.server.writer.transport.resume_reading()
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert not connection.is_open


async def test_a_renewal_that_has_not_been_read_yet_keeps_the_calls(calls):
    call, served = await calls.begun()
    end_lease(calls)
    calls.owner.unread.append(control.Lease(calls.now_ms + 5_000))
    served.answer()
    assert (await call.over()).status == 0


async def test_a_running_call_ends_the_finish_time_after_its_own_start(calls):
    old, old_served = await calls.begun()
    await calls.advance(4_000)
    young = calls.client.call(ADD, TENANT)
    young_served = await calls.arrival(calls.server)
    calls.revoke()
    waiting = calls.client.call(ADD, TENANT, body=b"new")
    await calls.until_waiting()
    await calls.advance(1_000)
    assert await ending(old) == (UNAVAILABLE, "unknown")
    assert "finishTime" in old.fields["grpc-message"]
    assert (await old_served.over()).reset == CANCEL
    assert not calls.owner.noticed(control.Closed)
    young_served.answer()
    assert (await young.over()).status == 0
    await calls.until(lambda: calls.owner.noticed(control.Closed))
    calls.rig.grant(calls.origin)
    await calls.advance(1_000)
    served = await (await calls.arrival(await calls.accept())).over()
    assert (served.fields["parti-epoch"], served.data) == ("2", message(b"new"))
    assert (len(calls.server.streams), waiting.is_over) == (2, False)


@pytest.mark.parametrize(("replies", "cut_at_ms"), [(False, 8_000), (True, 5_000)])
async def test_a_call_gets_the_handover_until_a_reply_makes_it_a_stream(calls, replies, cut_at_ms):
    call, served = await calls.begun()
    served.headers(*RESPONSE)
    if replies:
        served.write(message(b"first"))
        await calls.client.until(lambda: call.data)
    calls.revoke(within_ms=5_000, requests_ms=8_000)
    await calls.advance(cut_at_ms - 1)
    assert not calls.owner.cuts()
    await calls.advance(1)
    assert await ending(call) == (UNAVAILABLE, "unknown")


async def test_an_epoch_is_closed_only_after_its_resets_have_left(calls):
    _, served = await calls.begun()
    calls.revoke(within_ms=0)
    assert not calls.owner.noticed(control.Closed)
    await calls.until(lambda: calls.owner.noticed(control.Closed))
    assert (await served.over()).reset == CANCEL
    assert not calls.server.closed


@pytest.mark.parametrize("was_cancelled", [False, True])
async def test_resets_that_cannot_leave_reset_the_connection(calls, was_cancelled):
    call, _, connection = await fill_the_socket(calls)
    if was_cancelled:
        call.cancel()
        await calls.until(lambda: not connection.users)
    calls.revoke(within_ms=0)
    await calls.advance(FLUSH_MS - 1)
    assert (connection.is_open, calls.owner.noticed(control.Closed)) == (True, [])
    await calls.advance(1)
    assert (connection.is_open, len(calls.owner.noticed(control.Closed))) == (False, 1)


async def test_a_long_call_makes_an_announced_move_wait(calls):
    _, served = await calls.begun()
    await calls.advance(limits.LONG_RESPONSE_MS)
    served.answer()
    await calls.settled()
    await calls.advance()
    assert [each.partitions for each in calls.owner.noticed(control.Busy)] == [{0}, set()]


async def test_the_calls_of_a_lost_owner_have_an_unknown_outcome(calls):
    call, _ = await calls.begun()
    del calls.sessions[calls.owner.member]
    calls.publish(None)
    await calls.advance(1_000)
    assert await ending(call) == (UNAVAILABLE, "unknown")


async def test_an_owner_cancels_the_calls_of_a_lost_origin(calls):
    _, served = await calls.begun()
    calls.origin.gateway.dispatcher.links.close()
    assert (await served.over()).reset == CANCEL


@pytest.mark.parametrize("order", [control.Draining(), control.Leave(1 << 40)])
async def test_a_stopping_origin_sends_goaway_in_two_steps_and_finishes_calls(calls, order):
    call, served = await calls.begun()
    calls.origin.apply(order)
    on_its_way = calls.client.call(ADD, TENANT)
    await calls.client.until(lambda: len(calls.client.goaways) == 2)
    assert calls.client.goaways == [(LAST_STREAM_MAX, 0), (on_its_way.id, 0)]
    served.answer()
    (await calls.arrival(calls.server)).answer()
    await calls.client.until(lambda: calls.client.closed)
    assert (call.status, on_its_way.status) == (0, 0)


async def test_a_stopping_origin_ends_the_remaining_streams_at_its_deadline(calls):
    call, served = await calls.begun()
    served.headers(*RESPONSE)
    calls.origin.apply(control.Leave(calls.now_ms + 6_000))
    late = await calls.connect()
    other = late.open(ADD, TENANT)
    await calls.arrival(calls.server)
    for _ in range(2):
        await calls.advance(2_000)
    assert not calls.origin.noticed(control.Left)
    await calls.advance(2_000)
    assert await ending(call) == await ending(other) == (UNAVAILABLE, "unknown")
    await calls.until(lambda: not calls.origin.gateway.clients.grpc.open)
    await calls.advance()
    assert calls.origin.noticed(control.Left)


async def test_a_client_that_returns_to_a_stopping_origin_gets_goaway_once_a_second(calls):
    _, served = await calls.begun()
    served.answer()
    calls.origin.apply(control.Leave(calls.now_ms + 20_000))
    for _ in range(3):
        calls.client = await calls.connect()
        for _ in range(3):
            await calls.round_trip()
            assert not calls.client.goaways
            await calls.advance(334)
        await calls.client.until(lambda: calls.client.closed)
        assert len(calls.client.goaways) == 2


async def test_an_idle_client_that_does_not_read_does_not_hold_up_a_stop(calls):
    calls.client.writer.transport.pause_reading()
    calls.origin.apply(control.Leave(calls.now_ms + 20_000))
    for _ in range(5):
        await calls.advance(1_000)
    assert calls.origin.noticed(control.Left)
    calls.client.writer.transport.resume_reading()
