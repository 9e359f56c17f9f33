"""What a client and a server see of each other through the gateway."""

import asyncio
import json
import re

import pytest

from parti_gateway import control
from tests.parti_gateway.rig import running_rig
from tests.parti_gateway.wire import SWITCHING, UPGRADE, frame, request, response

pytestmark = pytest.mark.usefixtures("connections_end")

TRACEPARENT = f"00-{'a' * 32}-{'b' * 16}-01"


async def test_the_server_gets_the_request_with_its_key_and_epoch(either_rig):
    forged = (
        "Parti-Epoch: 99\r\nParti_Key: x\r\nX-Forwarded-For: 10.0.0.1\r\nX_Forwarded_For: y\r\n"
    )
    hops = "Connection: x-secret\r\nX-Secret: 1\r\nTE: gzip\r\nKeep-Alive: 5\r\n"
    client = await either_rig.origin.send("/docs/%C3%A4/x?q=%41", "POST", forged + hops, b"body")
    server, received = await either_rig.owner.receive()
    assert (received.line, received.body) == ("POST /docs/%C3%A4/x?q=%41", b"body")
    assert received.headers == {
        "host": "a",
        "content-length": "4",
        "x-forwarded-for": "10.0.0.1, 127.0.0.1",
        "parti-key": "%C3%A4",
        "parti-partition": "0",
        "parti-epoch": "1",
    }
    server.send(response(b"busy", 503, "Connection: x-hop\r\nX-Hop: 1\r\nRetry-After: 7\r\n"))
    answer = await client.read_response()
    assert (answer.status, answer.body) == (503, b"busy")
    assert answer.headers == {"retry-after": "7", "content-length": "4"}


async def test_pipelined_requests_are_answered_in_order_on_one_server_connection(either_rig):
    client = await either_rig.origin.connect()
    client.send(b"".join(request(f"/docs/{n}", "PUT", body=b"%d" % n) for n in range(3)))
    server = await either_rig.owner.accept()
    for _ in range(3):
        server.send(response((await server.read_request()).body))
    assert [(await client.read_response()).body for _ in range(3)] == [b"0", b"1", b"2"]


@pytest.mark.parametrize(
    ("method", "sent", "body"),
    [
        ("HEAD", b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", b""),
        ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", b""),
        ("GET", b"HTTP/1.1 204 No Content\r\n\r\n", b""),
        ("GET", b"HTTP/1.0 200 OK\r\n\r\nuntil the end", b"until the end"),
        (
            "GET",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nT: 1\r\n\r\n",
            b"a",
        ),
        ("GET", response(b"one") + response(b"a second response"), b"one"),
    ],
)
async def test_each_framing_of_a_response_leaves_the_client_connection_usable(
    rig, method, sent, body
):
    client = await rig.origin.send("/docs/a", method)
    server, _ = await rig.owner.receive()
    server.send(sent)
    server.writer.close()
    assert (await client.read_response(method)).body == body
    assert (await client.ask("/nowhere")).failure == (404, "INVALID_ARGUMENT", "no")


async def test_an_http_1_0_client_gets_no_chunks(rig):
    client = await rig.origin.connect()
    client.send(b"GET /docs/a HTTP/1.0\r\n\r\n")
    server, _ = await rig.owner.receive()
    server.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n")
    assert await client.ending() == (b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\na", "closed")


async def test_the_death_of_the_gateway_does_not_complete_an_http_1_0_response(rig):
    client = await rig.origin.connect()
    client.send(b"GET /docs/a HTTP/1.0\r\n\r\n")
    (await rig.owner.receive())[0].send(b"HTTP/1.1 200 OK\r\n\r\nabc")
    await client.read_until(b"abc")
    (connection,) = rig.origin.gateway.clients.open
    connection._transport.abort()  # closes the socket as the kernel does for a dead process
    assert await client.ending() == (b"", "reset")


async def test_the_server_decides_about_expect(rig):
    client = await rig.origin.send(
        "/docs/a", "PUT", "Expect: 100-continue\r\nContent-Length: 2\r\n"
    )
    server = await rig.owner.accept()
    assert b"Expect: 100-continue" in await server.read_until(b"\r\n\r\n")
    server.send(b"HTTP/1.1 100 Continue\r\n\r\n")
    assert (await client.read_response()).status == 100
    client.send(b"ok")
    server.send(response(await server.read(2)))
    assert (await client.read_response()).body == b"ok"


async def test_an_error_before_the_end_of_the_body_closes_both_connections(rig):
    client = await rig.origin.send("/docs/a", "PUT", "Content-Length: 100\r\n")
    server = await rig.owner.accept()
    await server.read_until(b"\r\n\r\n")
    server.send(response(status=413))
    assert (await client.read_response()).headers["connection"] == "close"
    client.send(request("/docs/smuggled"))
    assert await client.ending() == (b"", "closed")
    assert b"smuggled" not in (await server.ending())[0]


async def test_bytes_after_a_refused_upgrade_never_reach_the_server(rig):
    client = await rig.origin.connect()
    client.send(request("/docs/a", headers=UPGRADE) + request("/admin"))
    server, _ = await rig.owner.receive()
    server.send(response(status=403))
    assert (await client.read_response()).status == 403
    assert (await server.ending())[0] == (await client.ending())[0] == b""


async def test_an_upgrade_to_another_protocol_is_an_ordinary_request(rig):
    h2c = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA\r\n"
    client = await rig.origin.send("/docs/a", "POST", h2c, b"body")
    server, received = await rig.owner.receive()
    assert received.body == b"body"
    assert not {"upgrade", "connection", "http2-settings"} & set(received.headers)
    server.send(SWITCHING)
    assert (await client.read_response()).failure == (502, "HANDLER_FAILED", "unknown")


async def test_a_websocket_carries_early_bytes_and_ends_in_order(either_rig):
    client = await either_rig.origin.connect()
    client.send(request("/docs/a", headers=UPGRADE) + frame(b"early", masked=True))
    server, _ = await either_rig.owner.receive()
    server.send(SWITCHING + frame(b"hello"))
    assert (await client.read_response()).headers["upgrade"] == "websocket"
    assert (await client.read_frame())[1] == b"hello"
    last = frame(bytes(1 << 20), masked=True)
    client.send(last)
    client.writer.close()
    assert await server.ending() == (frame(b"early", masked=True) + last, "closed")


async def test_a_client_that_leaves_is_noticed_by_the_server(either_rig):
    client = await either_rig.origin.send("/docs/a")
    server, _ = await either_rig.owner.receive()
    client.writer.close()
    assert await server.ending() == (b"", "reset")


async def test_a_minted_key_goes_to_the_server_and_into_a_cookie(rig):
    client = await rig.origin.send("/new")
    server, received = await rig.owner.receive()
    key = received.headers["parti-key"]
    assert re.fullmatch("[0-9a-f]{32}", key)
    server.send(response())
    headers = (await client.read_response()).headers
    assert (headers["parti-key"], headers["set-cookie"].split(";")[0]) == (key, f"sid={key}")

    client.send(request("/new", headers=f"Cookie: sid={key}\r\n"))
    assert (await server.read_request()).headers["parti-key"] == key
    server.send(response())
    assert "set-cookie" not in (await client.read_response()).headers


@pytest.mark.parametrize(
    ("headers", "status", "cookie"),
    [
        ("Cookie: sid=", 200, r"sid=\w{32}; Path=/; HttpOnly; SameSite=Lax"),
        ('Cookie: a=b; sid=""', 200, r"sid=\w{32}; .*Lax"),
        ("X-Forwarded-Proto: HTTPS, http", 200, r"sid=\w{32}; .*; Secure"),
        ("X-Forwarded-Proto: http", 200, r"sid=\w{32}; .*Lax"),
        ('Cookie: sid="a"', 400, "sid=; Path=/; .*; Max-Age=0"),
        ("Cookie: sid=%ff", 400, "sid=; Path=/; .*; Max-Age=0"),
        ("Cookie: sid=a; sid=b", 400, "sid=; Path=/; .*; Max-Age=0"),
        ("Cookie: sid=a; SID=b", 400, ""),
    ],
)
async def test_a_cookie_without_a_valid_key_is_replaced_or_deleted(rig, headers, status, cookie):
    client = await rig.origin.send("/new", headers=f"{headers}\r\n")
    if status == 200:
        (await rig.owner.receive())[0].send(response())
    answer = await client.read_response()
    assert answer.status == status
    assert re.fullmatch(cookie, answer.headers.get("set-cookie", ""))


@pytest.mark.parametrize(("same_site", "rest"), [("None", "None; Secure"), ("Strict", "Strict")])
async def test_a_route_chooses_the_same_site_of_its_cookie(same_site, rest):
    route = {"path": "/", "cookie": "sid", "mint": True, "sameSite": same_site}
    async with running_rig(routes=json.dumps([route])) as rig:
        client = await rig.origin.send("/")
        (await rig.owner.receive())[0].send(response())
        assert (await client.read_response()).headers["set-cookie"].endswith(f"SameSite={rest}")


async def test_a_preflight_without_a_key_reaches_an_owner_but_no_hook():
    preflight = "Origin: http://a\r\nAccess-Control-Request-Method: PUT\r\n"
    async with running_rig(evict_path="/api/cache/{key}") as rig:
        sender = await rig.add(server_host="", server_port=0)
        rig.publish(rig.owner)
        client = await sender.send("/api/cart", "OPTIONS", preflight)
        server, received = await rig.owner.receive()
        assert received.line == "OPTIONS /api/cart"
        assert not [name for name in received.headers if name.startswith("parti-")]
        server.send(response(status=204))
        assert (await client.read_response()).status == 204
        for path, method, headers, status in (
            ("/api/cache/a", "OPTIONS", preflight, 404),
            ("/api/cart", "OPTIONS", "", 400),
            ("/api/cart", "DELETE", preflight, 400),
        ):
            assert (await (await sender.connect()).ask(path, method, headers)).status == status


async def test_an_invalid_response_is_not_repeated_and_its_cause_is_logged_once(rig, caplog):
    for _ in range(2):
        client = await rig.origin.send("/docs/a")
        (await rig.owner.receive())[0].send(response(headers="Content-Length: 7\r\n"))
        assert (await client.read_response()).failure == (502, "HANDLER_FAILED", "unknown")
    (warning,) = caplog.records
    assert "Content-Length" in warning.parti_values["why"]


async def test_a_local_route_stays_in_the_pod_and_needs_no_lease(rig):
    rig.origin.apply(control.Lease(1))
    client = await rig.origin.send("/static/app.js")
    server, received = await rig.origin.receive()
    assert not [name for name in received.headers if name.startswith("parti-")]
    await rig.advance()
    server.send(response(b"js"))
    assert (await client.read_response()).body == b"js"


async def test_a_sender_has_no_local_routes_and_cannot_reach_the_hooks():
    async with running_rig(evict_path="/api/cache/{key}", partitions_path="/static/parts") as rig:
        sender = await rig.add(server_host="", server_port=0)
        rig.publish(rig.owner)
        for node, path in (
            (sender, "/static/app.js"),
            (sender, "/api/%43ache/a"),
            (rig.origin, "/static/parts/0"),
        ):
            client = await node.send(path, "DELETE", "X-Tenant: a\r\n")
            assert (await client.read_response()).failure == (404, "INVALID_ARGUMENT", "no"), path


@pytest.mark.parametrize(("method", "attempts"), [("POST", 1), ("GET", 2)])
async def test_only_a_safe_request_is_repeated_after_an_unknown_outcome(
    rig, caplog, method, attempts
):
    client = await rig.origin.send("/docs/a", method)
    for attempt in range(attempts):
        if attempt:
            await rig.until_waiting()
            await rig.advance(200)
            assert rig.origin.gateway.dispatcher.waiting, "the server may still be exiting"
            await rig.advance(300)
        (await rig.owner.receive())[0].close()
    assert (await client.read_response()).failure == (502, "WORKER_LOST", "unknown")
    assert ("may be killing servers" in caplog.text) == (attempts == 2)


@pytest.mark.parametrize(
    "start", [b"Content-Length: 9\r\n\r\nabc", b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"]
)
async def test_a_response_that_breaks_off_is_reset(rig, start):
    client = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    server.send(b"HTTP/1.1 200 OK\r\n" + start)
    await client.read_until(b"abc")
    server.writer.close()
    assert (await client.ending())[1] == "reset"


async def test_a_request_without_an_owner_gets_503_but_an_event_source_an_empty_stream(rig):
    rig.publish(None)
    client = await rig.origin.send("/docs/a", "POST")
    events = await rig.origin.send("/docs/a", headers="Accept: text/event-stream\r\n")
    await rig.until_waiting(2)
    await rig.advance(9_999)
    await rig.until_waiting(2)
    await rig.advance(1)
    assert (await client.read_response()).failure == (503, "DEADLINE_EXCEEDED", "no")
    stream = await events.read_response()
    assert stream.failure == (200, "DEADLINE_EXCEEDED", "no")
    assert stream.headers["content-type"].startswith("text/event-stream")
    assert re.fullmatch(rb": 503 .*\nretry: 1000\n\n", stream.body)
    assert "access-control-allow-origin" not in stream.headers


async def test_a_page_of_another_origin_may_read_only_the_empty_stream(rig):
    rig.publish(None)
    origin = "Origin: http://localhost:5173\r\n"
    plain = await rig.origin.send("/docs/a", headers=origin)
    events = await rig.origin.send("/docs/a", headers=origin + "Accept: text/event-stream\r\n")
    await rig.until_waiting(2)
    await rig.advance(10_000)
    assert "access-control-allow-origin" not in (await plain.read_response()).headers
    stream = await events.read_response()
    assert stream.headers["access-control-allow-origin"] == "http://localhost:5173"
    assert stream.headers["access-control-allow-credentials"] == "true"
    assert stream.body == b": 503\nretry: 1000\n\n"


async def test_a_server_that_refuses_connections_is_reported_and_its_requests_wait(rig):
    rig.owner.server.close()
    await rig.origin.send("/docs/a", "POST")
    await rig.until(lambda: rig.owner.noticed(control.ServerGone))
    await rig.until_waiting()
    rig.grant(rig.origin)
    assert (await rig.origin.receive())[1].headers["parti-epoch"] == "2"


async def test_a_malformed_chunk_never_completes_the_request(rig):
    client = await rig.origin.send("/docs/a", "POST", "Transfer-Encoding: chunked\r\n")
    client.send(b"1\r\na\r\n")
    server = await rig.owner.accept()
    await server.read_until(b"1\r\na\r\n")
    client.send(b"0\n\n")
    assert (await client.read_response()).failure == (400, "INVALID_ARGUMENT", "unknown")
    assert await server.ending() == (b"", "reset")


async def test_reports_count_requests_connections_and_load(rig):
    await rig.websocket()
    client = await rig.origin.send("/docs/a")
    (await rig.owner.receive())[0].send(response())
    await client.read_response()
    await client.ask("/api")
    origin, owner = (node.gateway.take_report() for node in (rig.origin, rig.owner))
    assert origin.requests == {("/docs/{key}", "answered"): 2, ("/api", "invalid"): 1}
    assert origin.connections == {"http": 1, "websocket": 1, "grpc": 0, "server": 0}
    assert (owner.load, owner.connections["server"]) == ({0: (2, 0)}, 1)
    rig.now_ms += 700
    assert rig.owner.gateway.take_report().load == {0: (1, 700)}


@pytest.mark.parametrize("traces", [True, False])
async def test_a_sampled_request_gets_a_chain_of_spans(traces):
    async with running_rig(traces=traces) as rig:
        client = await rig.origin.send("/docs/a", headers=f"Traceparent: {TRACEPARENT}\r\n")
        server, received = await rig.owner.receive()
        server.send(response())
        await asyncio.wait_for(client.read_response(), 30)
        spans = [
            each for node in (rig.origin, rig.owner) for each in node.gateway.take_report().spans
        ]
        assert [span.name for span in spans] == ["parti.send", "parti.deliver"][: 2 * traces]
        parents = [TRACEPARENT, *(TRACEPARENT.replace("b" * 16, span.span_id) for span in spans)]
        assert [*(span.parent for span in spans), received.headers["traceparent"]] == parents
