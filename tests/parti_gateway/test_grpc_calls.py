"""What passes between a gRPC client and its server, and what the gateway answers itself."""

import asyncio
import os
import socket
import struct

import pytest
import uvloop

from parti_gateway import control, limits
from parti_gateway.limits import PING_AFTER_MS
from parti_http2 import statuses
from tests.parti_gateway.grpc_rig import (
    ADD,
    CANCEL,
    FORGET,
    GRPC,
    REFUSED_STREAM,
    TENANT,
    ending,
    grpc_rig,
)
from tests.parti_gateway.wire import response
from tests.support.raw_http2 import PREFACE, RESPONSE, STREAMS_MAX, message

pytestmark = pytest.mark.usefixtures("connections_end")

INVALID_ARGUMENT, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED = 3, 4, 8
UNIMPLEMENTED, UNAVAILABLE = 12, 14
PARENT = "00-" + "a" * 32 + "-" + "b" * 16 + "-01"


@pytest.mark.parametrize("remote", [True, False])
async def test_metadata_messages_and_trailers_pass_unchanged(remote):
    async with grpc_rig(remote=remote) as rig:
        own = [
            ("a-bin", "AAE"),
            ("b", "1"),
            ("b", "2"),
            ("user-agent", "x"),
            ("grpc-encoding", "z"),
        ]
        call = rig.client.call(ADD, ("x-tenant", "a%20b"), *own, body=b"request")
        served = await (await rig.arrival(await rig.accept())).over()
        assert served.blocks[0] == [
            *[(":method", "POST"), (":scheme", "http"), (":path", ADD), (":authority", "test")],
            *[
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                ("x-tenant", "a%20b"),
                *own,
            ],
            *[("x-forwarded-for", "127.0.0.1"), ("parti-key", "a%20b")],
            *[("parti-partition", "0"), ("parti-epoch", "1")],
        ]
        assert served.data == message(b"request")
        served.answer(b"reply", ("c-bin", "/w"))
        await call.over()
        assert call.blocks == [list(RESPONSE), [("grpc-status", "0"), ("c-bin", "/w")]]
        assert call.data == message(b"reply")
        await rig.settled()


async def test_a_response_of_only_trailers_stays_one_block(calls):
    call, served = await calls.begun()
    served.headers(*RESPONSE, ("grpc-status", "5"), end=True)
    assert (await call.over()).blocks == [[*RESPONSE, ("grpc-status", "5")]]
    await calls.settled()


async def test_a_response_that_is_not_grpc_passes(calls):
    call, served = await calls.begun()
    served.headers((":status", "404"))
    served.write(b"no page", end=True)
    await call.over()
    assert (call.fields, call.data) == ({":status": "404"}, b"no page")


async def test_large_messages_pass_in_both_directions_at_once(calls):
    call, served = await calls.begun()
    body = message(bytes(range(256)) * 8_000)
    served.headers(*RESPONSE)
    call.write(body, end=True)
    served.write(body)
    await served.over()
    await calls.client.until(lambda: len(call.data) == len(body))
    assert served.data == call.data == body


async def test_forged_and_copied_metadata_is_removed_in_both_directions(calls):
    forged = [("parti-epoch", "9"), ("parti_key", "eve"), ("connection", "close"), ("host", "h")]
    call, served = await calls.begun(*forged, ("content-length", "1"), ("x-forwarded-for", "a"))
    assert served.blocks[0][6:] == [
        *[TENANT, ("x-forwarded-for", "a, 127.0.0.1")],
        *[("parti-key", "ada"), ("parti-partition", "0"), ("parti-epoch", "1")],
    ]
    served.headers(*RESPONSE, ("parti-executed", "no"))
    served.headers(("grpc-status", "14"), ("parti-executed", "no"), end=True)
    assert await ending(call) == (UNAVAILABLE, None)


@pytest.mark.parametrize(
    ("path", "fields", "status"),
    [
        (ADD, [], INVALID_ARGUMENT),
        (ADD, [("x-tenant", "")], INVALID_ARGUMENT),
        (ADD, [TENANT, TENANT], INVALID_ARGUMENT),
        (ADD, [("x-tenant", "a,b")], INVALID_ARGUMENT),
        (ADD, [("x-tenant", "%ff")], INVALID_ARGUMENT),
        (ADD, [TENANT, ("grpc-timeout", "soon")], INVALID_ARGUMENT),
        (ADD, [TENANT, ("grpc-timeout", "0m")], DEADLINE_EXCEEDED),
        ("/q/Get?k=a", [], INVALID_ARGUMENT),
        ("/shop.Local/../shop.Carts/Add", [], INVALID_ARGUMENT),
        ("/shop.Other/Add", [TENANT], UNIMPLEMENTED),
        ("shop.Carts/Add", [TENANT], UNIMPLEMENTED),
    ],
)
async def test_a_call_without_a_route_or_a_valid_key_is_not_executed(calls, path, fields, status):
    assert await ending(calls.client.call(path, *fields)) == (status, "no")
    await calls.settled()
    assert calls.owner.accepted.empty()


async def test_large_metadata_fails_only_its_call(calls):
    call, served = await calls.begun()
    heavy = calls.client.call(ADD, TENANT, ("baggage", "b" * 100_000))
    assert await ending(heavy) == (RESOURCE_EXHAUSTED, "no")
    served.answer()
    assert (await call.over()).status == 0


async def test_other_http2_gets_415_and_http1_passes(calls):
    page = await calls.client.open(ADD, TENANT, kind="text/plain", end=True).over()
    assert page.fields[":status"] == "415"
    client = await calls.origin.send("/shop.Local/page")
    server, _ = await calls.origin.receive()
    server.send(response(b"page"))
    assert (await client.read_response()).body == b"page"


async def test_a_preface_may_arrive_in_pieces(calls):
    peer = await calls.origin.connect()
    counts = calls.origin.gateway.context.counts
    for at in range(len(PREFACE)):
        before = counts.bytes_in
        peer.send(PREFACE[at : at + 1])
        await calls.until(lambda before=before: counts.bytes_in > before)
    assert (await peer.read(9))[3] == 4  # SETTINGS


async def test_a_minted_key_reaches_the_server_and_the_client(calls):
    call = calls.client.call("/shop.New/Create")
    served = await calls.arrival(await calls.accept())
    served.answer()
    assert (await call.over()).fields["parti-key"] == served.fields["parti-key"]


async def test_a_local_route_is_served_by_the_origin_without_a_lease(calls):
    calls.origin.apply(control.Lease(0))
    call = calls.client.call("/shop.Local/Get")
    served = await calls.arrival(await calls.accept(calls.origin))
    await calls.advance()
    served.answer()
    assert ((await call.over()).status, "parti-key" in served.fields) == (0, False)


async def test_a_sampled_call_has_a_span_at_each_gateway():
    async with grpc_rig(traces=True) as rig:
        call, served = await rig.begun(("traceparent", PARENT))
        served.answer()
        await call.over()
        (sent,), (delivered,) = (n.gateway.context.counts.spans for n in (rig.origin, rig.owner))
        assert (sent.parent, sent.span_id in delivered.parent) == (PARENT, True)
        parents = [value for name, value in served.blocks[0] if name == "traceparent"]
        assert parents == [PARENT.replace("b" * 16, delivered.span_id)]


# -- deadlines and cancellation


async def test_the_time_of_waiting_is_subtracted_and_the_rest_rounded_up(calls):
    calls.publish(None)
    calls.client.call(ADD, TENANT, ("grpc-timeout", "2000001u"))
    await calls.until_waiting()
    await calls.advance(500)
    calls.publish(calls.owner)
    assert (await calls.arrival(await calls.accept())).fields["grpc-timeout"] == "1501m"


@pytest.mark.parametrize("waits_at", ["origin", "owner"])
@pytest.mark.parametrize("how", ["expires", "is cancelled"])
async def test_a_call_that_ends_while_it_waits_never_reaches_the_server(calls, waits_at, how):
    calls.publish(None if waits_at == "origin" else calls.owner)
    call = calls.client.call(ADD, TENANT, ("grpc-timeout", "1S"), body=b"late")
    origin, owner = calls.origin.gateway, calls.owner.gateway
    await calls.until(
        lambda: origin.dispatcher.waiting if waits_at == "origin" else owner.owner.streams
    )
    if how == "expires":
        await calls.advance(1_000)
        executed = "no" if waits_at == "origin" else "unknown"
        assert await ending(call) == (DEADLINE_EXCEEDED, executed)
    else:
        call.cancel()
    await calls.settled()
    calls.publish(calls.owner)
    calls.client.call(ADD, TENANT, body=b"next")
    assert (await (await calls.arrival(await calls.accept())).over()).data == message(b"next")


async def test_an_owner_does_not_begin_an_expired_call_even_without_a_reset(calls):
    call = calls.client.call(ADD, TENANT, ("grpc-timeout", "1S"))
    await calls.until(lambda: calls.owner.gateway.owner.streams)
    calls.rig.now_ms += 1_000  # without a tick, so the origin has not noticed
    server = await calls.accept()
    assert await ending(call) == (DEADLINE_EXCEEDED, "no")
    assert not server.streams


@pytest.mark.parametrize("how", ["reset", "disconnect"])
async def test_a_cancellation_reaches_the_server(calls, how):
    call, served = await calls.begun()
    call.cancel() if how == "reset" else calls.client.writer.close()
    assert (await served.over()).reset == CANCEL
    await calls.settled()


@pytest.mark.parametrize(
    ("after_ms", "status"), [(999, statuses.CANCELLED), (1_000, DEADLINE_EXCEEDED)]
)
async def test_a_reset_of_the_server_at_the_deadline_is_reported_as_such(calls, after_ms, status):
    call, served = await calls.begun(("grpc-timeout", "1S"))
    calls.rig.now_ms += after_ms
    served.cancel()
    assert await ending(call) == (status, "unknown")


async def test_a_call_without_an_owner_is_not_executed(calls):
    calls.publish(None)
    call = calls.client.call(ADD, TENANT)
    await calls.until_waiting()
    await calls.advance(10_000)
    assert await ending(call) == (UNAVAILABLE, "no")


# -- the server's connections


async def test_calls_share_a_connection_up_to_the_servers_limit(calls):
    made = [calls.client.call(ADD, TENANT) for _ in range(3)]
    first = await calls.accept(settings={STREAMS_MAX: 2})
    second = await calls.accept(settings={STREAMS_MAX: 2})
    for server in (first, first, second):
        (await calls.arrival(server)).answer()
    assert [(await call.over()).status for call in made] == [0, 0, 0]
    await calls.settled()
    await calls.advance(10_000)
    await second.until(lambda: second.closed)
    assert not first.closed


@pytest.mark.slow_cases
@pytest.mark.parametrize("how", ["refusal", "goaway"])
@pytest.mark.parametrize("size_bytes", [30_000, 100_000, 600_000, limits.COPY_BYTES_MAX])
async def test_an_unprocessed_call_is_repeated_while_the_origin_has_its_copy(
    calls, how, size_bytes
):
    call = calls.client.call(ADD, TENANT, body=bytes(size_bytes))
    server = await calls.accept()
    served = await (await calls.arrival(server)).over()
    served.cancel(REFUSED_STREAM) if how == "refusal" else server.go_away(0)
    if size_bytes == limits.COPY_BYTES_MAX:
        assert await ending(call) == (UNAVAILABLE, "no")
        return
    await calls.until_waiting()
    await calls.advance()
    again = await calls.arrival(server if how == "refusal" else await calls.accept())
    assert (await again.over()).data == served.data
    again.answer()
    assert (await call.over()).status == 0


async def test_a_stream_that_is_repeated_goes_on_with_its_upload(calls):
    call, served = await calls.begun()
    first, second = b"a" * 500_000, b"b" * 500_000
    call.write(first)
    await calls.server.until(lambda: served.data == first)
    served.cancel(REFUSED_STREAM)
    await calls.until_waiting()
    call.write(second, end=True)
    await calls.advance()
    assert (await (await calls.arrival(calls.server)).over()).data == first + second


async def test_beyond_the_limit_of_all_copies_only_the_oldest_call_cannot_be_repeated(calls):
    copies = calls.origin.gateway.dispatcher.copies
    copies.bytes_max = 500_000
    old = calls.client.call(ADD, TENANT, body=bytes(300_000))
    server = await calls.accept()
    first = await (await calls.arrival(server)).over()
    new = calls.client.call(ADD, TENANT, body=bytes(300_000))
    second = await (await calls.arrival(server)).over()
    first.cancel(REFUSED_STREAM)
    assert await ending(old) == (UNAVAILABLE, "no")
    second.cancel(REFUSED_STREAM)
    await calls.until_waiting()
    await calls.advance()
    (await (await calls.arrival(server)).over()).answer()
    assert (await new.over()).status == 0
    assert copies.size_bytes == 0


async def test_a_call_below_the_goaway_finishes_and_then_its_connection_closes(calls):
    call, served = await calls.begun()
    calls.server.go_away(served.id)
    served.answer()
    assert (await call.over()).status == 0
    await calls.server.until(lambda: calls.server.closed)


async def test_a_refusal_after_an_answer_is_not_believed(calls):
    call, served = await calls.begun()
    served.headers(*RESPONSE)
    served.cancel(REFUSED_STREAM)
    assert await ending(call) == (UNAVAILABLE, "unknown")


@pytest.mark.parametrize("sent", [b"", message(b"whole"), message(b"a part")[:7]])
async def test_a_call_whose_server_is_lost_has_an_unknown_outcome_and_is_not_repeated(calls, sent):
    call, served = await calls.begun()
    if sent:
        served.headers(*RESPONSE)
        served.write(sent)
    calls.server.writer.close()
    assert await ending(call) == (UNAVAILABLE, "unknown")
    assert call.data == sent
    await calls.settled()
    assert calls.owner.accepted.empty()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("with_goaway", [False, True])
def test_a_reset_of_the_connection_right_after_data_ends_the_call(run, with_goaway):
    async def trial():
        async with grpc_rig() as rig:
            call, served = await rig.begun()
            transport, written = rig.server.writer.transport, []
            connection = transport.get_extra_info("socket")
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            rig.server.send = lambda frame: written.append(frame.serialize())
            served.headers(*RESPONSE)
            served.write(message(b"last"))
            if with_goaway:
                rig.server.go_away(served.id)
            # Both happen in the next iteration, so the gateway finds data and error at once.
            asyncio.get_running_loop().call_soon(os.write, connection.fileno(), b"".join(written))
            transport.abort()
            assert await ending(call) == (UNAVAILABLE, "unknown")
            assert call.data == message(b"last")

    run(trial())


async def test_a_server_that_does_not_listen_or_speak_http2_gets_no_call(calls):
    call = calls.client.call(ADD, TENANT)
    (await calls.owner.accept()).send(response(status=400))
    await calls.until_waiting()
    calls.owner.server.close()
    await calls.advance()
    await calls.until(lambda: calls.owner.noticed(control.ServerGone))
    await calls.until_waiting()
    await calls.advance(10_000)
    assert await ending(call) == (UNAVAILABLE, "no")


async def test_a_silent_stream_survives_ten_minutes_and_its_server_is_never_pinged(calls):
    call, served = await calls.begun()
    served.headers(*RESPONSE)
    (client,) = calls.origin.gateway.clients.grpc.open
    for _ in range(600):
        await calls.advance(1_000)
        # After this much silence the gateway has sent a ping, which the client must answer.
        await calls.until(lambda: client._connection._silent_ms < PING_AFTER_MS)
    served.headers(("grpc-status", "0"), end=True)
    assert (await call.over()).status == 0
    assert (calls.server.pings, calls.client.pings > 0) == (0, True)


# -- eviction


@pytest.mark.parametrize(("status", "passes"), [(0, True), (5, True), (UNIMPLEMENTED, False)])
async def test_the_first_call_of_a_key_waits_for_its_eviction(status, passes):
    async with grpc_rig(evict_path=FORGET) as rig:
        call = rig.client.call(ADD, ("x-tenant", "a/b"))
        server = rig.server = await rig.accept()
        eviction = await (await rig.arrival(server)).over()
        assert (eviction.fields[":path"], eviction.fields["parti-key"]) == (FORGET, "a%2Fb")
        assert (eviction.data, len(server.streams)) == (message(), 1)
        eviction.headers(*RESPONSE, ("grpc-status", str(status)), end=True)
        if not passes:
            assert await ending(call) == (UNAVAILABLE, "no")
            return
        rig.client.call(ADD, ("x-tenant", "a/b"))
        assert [(await rig.arrival(server)).fields[":path"] for _ in range(2)] == [ADD, ADD]


@pytest.mark.parametrize("path", [FORGET, "/shop.Carts/forget", "/shop.Carts/%46orget"])
async def test_clients_cannot_call_the_eviction_method(path):
    async with grpc_rig(evict_path=FORGET) as rig:
        assert await ending(rig.client.call(path, TENANT)) == (UNIMPLEMENTED, "no")
        over_http1 = await rig.origin.send(path, headers="X-Tenant: ada\r\n")
        assert (await over_http1.read_response()).status == 404
        assert rig.owner.accepted.empty()


# -- other gateways


async def test_a_call_waits_for_an_owner_that_carries_grpc(calls):
    calls.rig.grant(await calls.rig.add(routes=GRPC["routes"]))
    call = calls.client.call(ADD, TENANT)
    await calls.until(lambda: calls.owner.member in calls.origin.gateway.dispatcher.links.up)
    await calls.advance(10_000)
    assert await ending(call) == (UNAVAILABLE, "no")
    assert calls.owner.accepted.empty()


async def test_a_sender_passes_calls_on_but_has_no_local_route(calls):
    sender = await calls.rig.add(**GRPC, server_host="")
    calls.publish(calls.owner)
    client = await calls.connect(sender)
    assert await ending(client.call("/shop.Local/Get")) == (UNIMPLEMENTED, "no")
    call = client.call(ADD, TENANT)
    (await calls.arrival(await calls.accept())).answer()
    assert (await call.over()).status == 0
