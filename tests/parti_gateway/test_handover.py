"""Connections while epochs, leases and members end."""

import asyncio
import random

import pytest

from parti_gateway import control, limits
from parti_gateway.links.outbound import LAST_BYTES_MS
from parti_gateway.origin.leaving import QUIET_MS
from tests.parti_gateway.rig import FOREVER_MS, running_rig
from tests.parti_gateway.wire import CLOSE, SWITCHING, UPGRADE, frame, request, response

pytestmark = pytest.mark.usefixtures("connections_end")

RESTART = frame((1012).to_bytes(2, "big"), CLOSE)
STREAM = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"


async def open_stream(rig):
    client = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    server.send(STREAM)
    await client.read_until(b"abc\r\n")
    return client, server


async def test_a_websocket_gets_1012_after_the_current_frame_and_its_last_edits_arrive(either_rig):
    rig = either_rig
    client, server = await rig.websocket()
    message = frame(b"0123456789")
    server.send(message[:5])
    assert await client.read(5) == message[:5]
    rig.revoke()
    server.send(message[5:] + frame(b"dropped"))
    assert await client.read(len(message) - 5 + 4) == message[5:] + RESTART

    last = frame(b"last edit", masked=True) + frame(b"", CLOSE, masked=True)
    client.send(last)
    assert await server.read(len(last)) == last
    assert not rig.owner.noticed(control.Closed), "the server has not closed its side yet"
    server.writer.close()
    assert await client.ending() == (b"", "closed")
    assert rig.owner.noticed(control.Closed) == [control.Closed(0, 1, rig.now_ms)]


async def test_peers_that_ignore_the_close_are_reset(rig):
    client, server = await rig.websocket()
    rig.revoke()
    assert await client.read(4) == RESTART
    await rig.advance(limits.CLOSE_MS)
    assert await client.ending() == (b"", "reset")
    assert await server.ending() == (b"", "closed")
    assert not rig.owner.noticed(control.Closed)
    await rig.advance(limits.LINGER_MS)
    assert rig.owner.noticed(control.Closed)


async def test_an_upgrade_that_completes_during_the_move_gets_1012(rig):
    client = await rig.origin.send("/docs/a", headers=UPGRADE)
    server, _ = await rig.owner.receive()
    rig.revoke()
    server.send(SWITCHING)
    await client.read_response()
    assert await client.read(4) == RESTART


async def test_a_stream_may_finish_in_time_and_is_reset_after_it(either_rig):
    rig = either_rig
    (short, short_server), (long, long_server) = await open_stream(rig), await open_stream(rig)
    rig.revoke()
    await rig.advance(4_999)
    short_server.send(b"0\r\n\r\n")
    assert await short.read(5) == b"0\r\n\r\n"
    assert not rig.owner.noticed(control.Closed)
    await rig.advance(1)
    assert await long.ending() == await long_server.ending() == (b"", "reset")
    assert rig.owner.noticed(control.Closed)
    assert rig.owner.cuts()["move"] == 1


SIZED = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc\r\n"


@pytest.mark.parametrize(
    ("method", "head", "head_at_ms", "cut_at_ms"),
    [
        ("POST", b"", 0, 13_000),
        ("GET", b"", 0, 13_000),
        ("GET", SIZED, 0, 13_000),
        ("POST", STREAM, 0, 13_000),
        ("GET", STREAM, 0, 5_000),
        ("GET", STREAM, 3_000, 8_000),
    ],
)
async def test_a_request_gets_the_handover_and_a_stream_only_the_finish_time(
    either_rig, method, head, head_at_ms, cut_at_ms
):
    """The times count from the announcement of the move, which waits for 5 s in vain."""
    rig = either_rig
    client = await rig.origin.send("/docs/a", method)
    server, _ = await rig.owner.receive()
    await rig.advance(head_at_ms)
    if head:
        server.send(head)
        await client.read_until(b"abc\r\n")
    await rig.advance(4_999 - head_at_ms)
    rig.revoke(within_ms=5_000, begun_ms_ago=4_999, requests_ms=8_001)
    await rig.advance(cut_at_ms - 5_000)
    assert not rig.owner.noticed(control.Closed)
    await rig.advance(1)
    assert rig.owner.noticed(control.Closed)


async def test_a_long_response_delays_an_announced_move_and_has_then_used_its_time(rig):
    await rig.websocket()
    old, _ = await open_stream(rig)
    await rig.advance(limits.LONG_RESPONSE_MS - 1)
    assert not rig.owner.noticed(control.Busy)
    await rig.advance(5_000)
    assert rig.owner.noticed(control.Busy) == [control.Busy(frozenset({0}))]
    young, young_server = await open_stream(rig)
    rig.revoke(begun_ms_ago=5_000)
    assert await old.ending() == (b"", "reset")
    young_server.send(b"0\r\n\r\n")
    assert await young.read(5) == b"0\r\n\r\n"
    await rig.advance(limits.LONG_RESPONSE_MS)
    assert rig.owner.noticed(control.Busy)[-1] == control.Busy(frozenset())


@pytest.mark.parametrize("is_chunked", [False, True])
async def test_a_large_upload_waits_during_a_move_and_arrives_once(rig, is_chunked):
    body, former = random.Random(1).randbytes(4 << 20), rig.owner
    (await rig.websocket())[1].close()  # the link is up, so the former owner gets the request
    rig.revoke()
    if is_chunked:
        client = await rig.origin.send("/docs/a", "PUT", "Transfer-Encoding: chunked\r\n")
        client.send(b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body))
    else:
        client = await rig.origin.send("/docs/a", "PUT", body=body)
    await rig.until_waiting()
    (waiting,) = rig.origin.gateway.dispatcher.waiting
    await rig.until(lambda: waiting.is_blocked)
    await rig.advance(1_000)
    await rig.until_waiting()
    assert len(waiting.held) <= limits.HELD_BYTES + (256 << 10)  # the limit, plus one read

    rig.grant(rig.origin)
    server, received = await rig.origin.receive()
    assert (received.body == body, received.headers["parti-epoch"]) == (True, "2")
    server.send(response())
    assert (await client.read_response()).status == 200
    assert former.accepted.empty()


async def test_a_request_under_an_older_epoch_is_refused(rig):
    rig.revoke()
    rig.owner.apply(control.Start(0, 2))
    await rig.origin.send("/docs/a")
    await rig.until(lambda: [each for each in rig.origin.gateway.dispatcher.waiting if each.epoch])
    rig.epoch = 2
    rig.publish(rig.owner)
    assert (await rig.owner.receive())[1].headers["parti-epoch"] == "2"


@pytest.mark.parametrize("sender", ["client", "server"])
async def test_no_byte_passes_after_the_lease_even_before_the_next_tick(either_rig, sender):
    rig = either_rig
    client, server = await rig.websocket()
    rig.owner.apply(control.Lease(rig.now_ms + 3_000))
    rig.now_ms += 3_000 - limits.LEASE_MARGIN_MS  # as after a freeze
    (client if sender == "client" else server).send(frame(b"late"))
    assert await server.ending() == await client.ending() == (b"", "reset")


async def test_the_end_of_the_lease_resets_idle_connections_and_admits_nothing(rig):
    client, server = await rig.websocket()
    rig.owner.apply(control.Lease(rig.now_ms + 3_000))
    await rig.advance(3_000 - limits.LEASE_MARGIN_MS)
    assert await server.ending() == await client.ending() == (b"", "reset")
    await rig.origin.send("/docs/a", "POST")
    await rig.until_waiting()
    assert rig.owner.accepted.empty()
    rig.owner.apply(control.Lease(FOREVER_MS))
    await rig.advance()
    assert (await rig.owner.receive())[1].line == "POST /docs/a"


async def test_a_renewal_that_is_still_unread_keeps_the_connections(rig):
    client, server = await rig.websocket()
    rig.owner.apply(control.Lease(rig.now_ms))
    rig.owner.unread.append(control.Lease(FOREVER_MS))
    client.send(frame(b"edit"))
    assert (await server.read_frame())[1] == b"edit"


async def test_streams_outlive_the_epoch_in_the_table_but_not_the_owners_session(rig):
    client, server = await open_stream(rig)
    unanswered = await rig.origin.send("/docs/a", "POST")
    await rig.owner.receive()
    rig.publish(None)
    await rig.advance(LAST_BYTES_MS)
    server.send(b"1\r\nd\r\n")
    assert await client.read(6) == b"1\r\nd\r\n"

    del rig.sessions[rig.owner.member]
    rig.publish(None)
    await rig.advance(LAST_BYTES_MS)
    assert await client.ending() == (b"", "reset")
    assert (await unanswered.read_response()).failure == (502, "OWNER_LOST", "unknown")


async def test_a_stopping_origin_answers_until_requests_stop_arriving(rig):
    socket, _ = await rig.websocket()
    rig.origin.apply(control.Leave(FOREVER_MS))
    assert await socket.read(4) == RESTART
    socket.close()
    await rig.advance()

    late = await rig.origin.send("/docs/a", "POST")
    server, _ = await rig.owner.receive()
    for _ in range(3):
        await rig.advance(QUIET_MS)
    assert not rig.origin.noticed(control.Left)
    with pytest.raises(ConnectionRefusedError):
        await rig.origin.connect()
    server.send(response())
    assert (await late.read_response()).headers["connection"] == "close"
    late.close()
    await rig.until(lambda: not rig.origin.gateway.clients.open)
    await rig.advance()
    assert rig.origin.noticed(control.Left)


async def test_a_stopping_origin_waits_for_a_request_head_that_is_under_way(rig):
    client, data = await rig.origin.connect(), request("/docs/a")
    client.send(data[:10])
    await rig.until(lambda: rig.origin.gateway.clients.heads.due)
    rig.origin.apply(control.Leave(FOREVER_MS))
    for _ in range(3):
        await rig.advance(QUIET_MS)
    client.send(data[10:])
    (await rig.owner.receive())[0].send(response())
    assert (await client.read_response()).status == 200


async def test_requests_pass_through_a_stopping_origin_until_its_deadline(rig, caplog):
    stream, _ = await open_stream(rig)
    slow = await rig.origin.send("/docs/a", "POST")
    slow_server, _ = await rig.owner.receive()
    endless = await rig.origin.send("/docs/a", "POST")
    await rig.owner.receive()
    rig.origin.apply(control.Leave(rig.now_ms + 20_000))
    for _ in range(19):
        await rig.advance(1_000)
    slow_server.send(response())
    assert (await slow.read_response()).status == 200

    await rig.advance(1_000)
    assert (await endless.read_response()).failure == (502, "DRAINING", "unknown")
    assert await stream.ending() == (b"", "reset")
    assert [record.parti_values for record in caplog.records] == [{"requests": 2}]
    for _ in range(2):
        await rig.advance()
    assert rig.origin.noticed(control.Left)


async def leave_unnoticed(rig, until_ms: int = FOREVER_MS):
    """Let the owner leave, which no table shows; return the origin's link to it."""
    client = await rig.origin.send("/docs/a")
    (await rig.owner.receive())[0].send(response())
    await client.read_response()
    link = rig.origin.gateway.dispatcher.links.up[rig.owner.member]
    rig.revoke()
    rig.owner.apply(control.Leave(until_ms))
    return link


async def test_a_leaving_owner_rejects_late_requests_until_their_origin_closes_the_link(rig):
    former, link = rig.owner, await leave_unnoticed(rig)
    go_away, link.on_go_away = link.on_go_away, None  # as if the frame were delayed
    for _ in range(4):
        await rig.advance(1_000)
    late = await rig.origin.send("/docs/a", "POST")
    await rig.until_waiting()
    assert not former.noticed(control.Left)

    go_away()
    rig.grant(rig.origin)
    (await rig.origin.receive())[0].send(response())
    assert (await late.read_response()).status == 200


async def test_a_leaving_owner_needs_no_table_to_end_its_links_and_takes_no_new_one(rig, caplog):
    former, links = rig.owner, rig.origin.gateway.dispatcher.links
    await leave_unnoticed(rig)
    await rig.until(lambda: former.member not in links.up)
    await rig.origin.send("/docs/a", "POST")
    await rig.until(lambda: rig.origin.noticed(control.LinkFailed))
    assert (former.member in links.up, len(rig.origin.gateway.dispatcher.waiting)) == (False, 1)

    for _ in range(2):
        await rig.advance(LAST_BYTES_MS)
    await rig.until(lambda: not former.gateway._inbound.up)
    await rig.advance(QUIET_MS)
    await rig.advance()
    assert former.noticed(control.Left)
    assert "not closed" not in caplog.text


@pytest.mark.parametrize(("drain_ms", "waits_ms"), [(20_000, limits.LINKS_CLOSED_MS), (900, 900)])
async def test_a_leaving_owner_waits_for_a_silent_origin_only_so_long(
    rig, caplog, drain_ms, waits_ms
):
    (await leave_unnoticed(rig, rig.now_ms + drain_ms)).on_go_away = None
    await rig.advance(1)
    await rig.advance(waits_ms - 2)
    assert not rig.owner.noticed(control.Left)
    await rig.advance(1)
    assert rig.owner.noticed(control.Left)
    assert "not closed their links" in caplog.text


async def test_a_draining_origin_keeps_no_connection_alive(rig):
    """Otherwise requests of local routes would still arrive when the pod's server has exited."""
    rig.origin.apply(control.Draining())
    client = await rig.origin.send("/docs/a")
    (await rig.owner.receive())[0].send(response())
    assert (await client.read_response()).headers["connection"] == "close"


async def test_connections_are_kept_alive_again_after_a_cancelled_drain(rig):
    rig.origin.apply(control.Draining())
    rig.origin.apply(control.Draining(is_draining=False))
    client = await rig.origin.send("/docs/a")
    (await rig.owner.receive())[0].send(response())
    assert (await client.read_response()).headers.get("connection") != "close"


async def answer_evictions(server, expected: list[str]) -> None:
    for line in expected:
        assert (await server.read_request()).line == line
        server.send(response(status=404 if line.startswith("DELETE") else 200))


async def test_a_key_is_evicted_before_its_first_request_in_each_epoch():
    async with running_rig(evict_path="/cache/{key}") as rig:
        client = await rig.origin.connect()
        client.send(request("/docs/a%20b") * 2)
        server = await rig.owner.accept()
        await answer_evictions(server, ["DELETE /cache/a%20b", *["GET /docs/a%20b"] * 2])
        await client.read_response(), await client.read_response()
        rig.revoke()
        rig.grant(rig.owner)
        client.send(request("/docs/a%20b"))
        await answer_evictions(server, ["DELETE /cache/a%20b", "GET /docs/a%20b"])


async def test_beyond_the_limit_only_idle_keys_are_evicted_again():
    async with running_rig(evict_path="/cache/{key}") as rig:
        rig.owner.gateway.owner.evictions.keys_max = 1
        await rig.origin.send("/docs/open")
        busy = await rig.owner.accept()
        await answer_evictions(busy, ["DELETE /cache/open"])
        await busy.read_request()
        client = await rig.origin.connect()
        client.send(request("/docs/a") * 2 + request("/docs/open"))
        lines = ["DELETE /cache/a", "GET /docs/a"] * 2 + ["GET /docs/open"]
        await answer_evictions(await rig.owner.accept(), lines)


@pytest.mark.parametrize("answer", [response(status=500), b""])
async def test_a_failed_eviction_fails_all_requests_that_wait_for_it(answer):
    async with running_rig(evict_path="/cache/{key}") as rig:
        clients = [await rig.origin.send("/docs/a") for _ in range(2)]
        server, _ = await rig.owner.receive()
        await rig.until(lambda: rig.owner.gateway.owner.streams == 3)
        server.send(answer)
        await rig.advance(0 if answer else 10_000)
        for failed in await asyncio.gather(*(client.read_response() for client in clients)):
            assert failed.failure == (503, "HANDLER_FAILED", "no")


@pytest.mark.parametrize("key", ["..", "a/b", "a%5Cb"])
async def test_a_key_cannot_steer_the_eviction_to_another_path(key):
    async with running_rig(evict_path="/cache/{key}") as rig:
        client = await rig.origin.send("/api", headers=f"X-Tenant: {key}\r\n")
        assert (await client.read_response()).failure == (400, "INVALID_ARGUMENT", "no")
