"""Request bodies that meet an early answer, a slow reader or a closing server, and trailers."""

import asyncio
import socket

import pytest
import uvloop

from parti_gateway import control, limits
from tests.parti_gateway.rig import running_rig
from tests.parti_gateway.wire import request, response

pytestmark = pytest.mark.usefixtures("connections_end")

LARGE = 16 << 20  # more than the kernel's buffers hold
ON_BOTH_LOOPS = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


async def begun_upload(rig, length: int):
    client = await rig.origin.send("/docs/a", "POST", f"Content-Length: {length}\r\n")
    server = await rig.owner.accept()
    await server.read_until(b"\r\n\r\n")
    return client, server


async def accepted_early(rig, length: int):
    client, server = await begun_upload(rig, length)
    server.send(response(status=202))
    answer = await client.read_response()
    assert (answer.status, answer.headers.get("connection")) == (202, None)
    return client, server


async def test_a_server_that_answers_early_gets_the_whole_body_and_the_client_can_go_on(either_rig):
    client, server = await accepted_early(either_rig, LARGE)
    client.send(bytes(LARGE) + request("/docs/next"))
    assert await server.ending() == (bytes(LARGE), "closed")
    assert (await either_rig.owner.receive())[1].line == "GET /docs/next"
    assert [(line["status"], line["reason"]) for line in either_rig.origin.logged()] == [(202, "")]


@pytest.mark.parametrize(
    ("status", "sent", "connection"), [(307, b"", "close"), (307, b"a", None), (202, b"", None)]
)
async def test_a_redirect_closes_the_connection_of_a_client_that_still_awaits_100_continue(
    rig, status, sent, connection
):
    head = "Expect: 100-continue\r\nContent-Length: 999\r\n"
    client = await rig.origin.send("/docs/a", "PUT", head)
    server = await rig.owner.accept()
    await server.read_until(b"\r\n\r\n")
    if sent:
        client.send(sent)
        await server.read(len(sent))
    server.send(response(status=status))
    answer = await client.read_response()
    assert (answer.status, answer.headers.get("connection")) == (status, connection)


@ON_BOTH_LOOPS
@pytest.mark.parametrize("answers_first", [True, False])
def test_the_rest_of_a_body_stays_in_its_epoch_after_the_client_has_left(run, answers_first):
    async def trial() -> None:
        async with running_rig() as rig:
            client, server = await begun_upload(rig, limits.WINDOW_BYTES - 1_000)
            server.writer.transport.pause_reading()
            (delivery,) = rig.owner.gateway.owner.responding
            held = delivery._server.transport.get_extra_info("socket")
            held.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
            if not answers_first:
                client.send(bytes(limits.WINDOW_BYTES - 1_000))
                await rig.until(lambda: delivery._is_uploaded)
            server.send(response(status=202))
            assert (await client.read_response()).status == 202
            if answers_first:
                client.send(bytes(limits.WINDOW_BYTES - 1_000))
            client.writer.close()
            await rig.until(lambda: delivery._is_uploaded and not rig.origin.gateway.clients.open)
            delivery.on_link_lost()
            rig.revoke()
            assert delivery.unsent_bytes()
            assert not rig.owner.noticed(control.Closed)
            server.writer.transport.resume_reading()
            assert await server.ending() == (bytes(limits.WINDOW_BYTES - 1_000), "closed")
            await rig.until(lambda: rig.owner.noticed(control.Closed))

    run(trial())


@pytest.mark.parametrize("why", ["move", "lease", "pause"])
async def test_an_accepted_upload_that_cannot_finish_is_reset_at_both_ends(rig, why):
    client, server = await accepted_early(rig, 2)
    client.send(b"a")
    await server.read(1)
    if why == "move":
        rig.revoke()
    elif why == "lease":
        rig.owner.apply(control.Lease(rig.now_ms))
    await rig.advance(limits.STALL_MS if why == "pause" else 5_000)
    assert await client.ending() == await server.ending() == (b"", "reset")


async def test_the_rest_of_a_body_is_no_request_when_the_server_has_closed(rig):
    client, server = await accepted_early(rig, 999)
    server.writer.close()
    assert await client.ending() == (b"", "closed")
    assert not rig.owner.gateway.owner.streams


@ON_BOTH_LOOPS
@pytest.mark.parametrize("refusal", [response(b"no", 413), b"HTTP/1.0 413 Large\r\n\r\nno"])
def test_a_refusal_arrives_although_writing_to_the_server_has_failed_first(run, refusal):
    async def trial() -> None:
        async with running_rig() as rig:
            client, server = await begun_upload(rig, LARGE)
            (delivery,) = rig.owner.gateway.owner.responding
            delivery._server.transport.pause_reading()  # the write wins the race
            server.send(refusal)
            server.close()
            client.send(bytes(LARGE))
            answer = await client.read_response()
            assert (answer.status, answer.body) == (413, b"no")

    run(trial())


async def test_a_refused_client_may_go_on_sending_for_a_limited_time(rig):
    client, server = await begun_upload(rig, LARGE)
    server.send(response(status=413))
    await rig.until(lambda: rig.origin.gateway.clients.lingering.due)
    began_ms = rig.now_ms
    while rig.origin.gateway.clients.lingering.due:
        rig.origin.gateway.take_report()
        client.send(b"a")
        await rig.until(lambda: rig.origin.gateway.context.counts.bytes_in)
        await rig.advance(1_000)
    assert limits.DISCARD_MS <= rig.now_ms - began_ms <= limits.DISCARD_MS + limits.LINGER_MS
    assert (await client.read_response()).status == 413


async def test_trailers_pass_unless_they_could_stand_for_a_checked_header(either_rig):
    head = "X-Tenant: a\r\nTrailer: Sum\r\nTransfer-Encoding: chunked\r\n"
    client = await either_rig.origin.send("/api", "PUT", head)
    forged = ("X_Tenant", "Parti-Epoch", "Cookie", "Host", "Content-Length", "X-Forwarded-Proto")
    client.send(b"0\r\n%bSum: 1\r\n\r\n" % "".join(f"{name}: 2\r\n" for name in forged).encode())
    server = await either_rig.owner.accept()
    assert b"\r\nTrailer: Sum\r\n" in await server.read_until(b"\r\n\r\n")
    assert await server.read_until(b"\r\n\r\n") == b"0\r\nSum: 1\r\n\r\n"
    server.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    await client.read_until(b"\r\n\r\n")
    server.send(b"0\r\nContent-Length: 2\r\nError: disk\r\n\r\n")
    assert await client.read_until(b"\r\n\r\n") == b"0\r\nError: disk\r\n\r\n"
