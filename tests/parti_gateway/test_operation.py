"""The access log, the metrics of responses, a route's timeout and the limit for each key."""

import asyncio
import json
import os

import pytest

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from parti_gateway import limits
from parti_gateway.access_log import AccessLog
from parti_sidecar.process import log_output
from tests.parti_gateway.rig import running_rig
from tests.parti_gateway.wire import frame, request, response

pytestmark = pytest.mark.usefixtures("connections_end")

TIMED = routes_to_json(routes_from_flags(["/docs/{key},timeout=3s", "/api,header=X-Tenant"]))
STREAM = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"


def outcomes(node) -> list[tuple]:
    return [(line["status"], line["reason"]) for line in node.logged()]


async def test_the_origin_logs_a_request_without_its_query_headers_and_cookies(rig):
    secrets = "X-Tenant: secret1\r\nCookie: sid=secret2\r\n"
    client = await rig.origin.send("/api/cart?token=secret3", "PUT", secrets, b"secret4")
    server, _ = await rig.owner.receive()
    rig.now_ms += 40
    server.send(answer := response(b"made", 201))
    await client.read_response()
    (line,) = rig.origin.logged()
    assert line.pop("time").endswith("+00:00")
    assert line == {
        "level": "info",
        "logger": "parti_gateway.access_log",
        "event": "request",
        "member": "m1",
        "client": "127.0.0.1",
        "method": "PUT",
        "path": "/api/cart",
        "status": 201,
        "bytes": len(answer),
        "duration_ms": 40,
        "partition": 0,
        "owner": "m2",
        "reason": "",
    }
    assert rig.owner.logged() == []


async def test_every_way_in_which_a_request_ends_gives_one_line(rig):
    await (await rig.origin.connect()).ask("/nowhere")
    await (await rig.origin.connect()).ask("/docs/a b")
    leaving = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    leaving.close()
    await server.ending()
    cut = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    server.send(STREAM)
    await cut.read_until(b"abc")
    server.close()
    await cut.ending()
    client, server = await rig.websocket()
    client.writer.close()
    await server.ending()
    assert outcomes(rig.origin) == [
        (404, "INVALID_ARGUMENT"),
        (400, "INVALID_ARGUMENT"),
        (499, "CANCELLED"),
        (200, "WORKER_LOST"),
        (101, ""),
    ]


@pytest.mark.parametrize("as_json", [True, False])
def test_a_path_cannot_forge_a_field_or_a_line_and_is_shortened(as_json):
    written = []
    log = AccessLog(lambda lines: not written.append(lines), "m1", as_json=as_json)
    log.end(log.begin(b"::1", b"GET", b'/a"\\ status=1\n\x1b\xff' + b"\0" * 9_999, 0), 1)
    assert log.flush() == 0
    (line,) = written[0].splitlines()
    path = json.loads(line)["path"] if as_json else line.decode().split(" path=")[1].split()[0]
    assert path.startswith("/a%22%5C%20status=1%0A%1B%FF%00")
    assert line.count(b" status=" if not as_json else b'"status"') == 1
    assert len(line) < 4_096


@pytest.mark.slow
async def test_a_blocked_log_drops_and_counts_lines_and_delays_no_request(rig, monkeypatch):
    monkeypatch.setattr(log_output, "UNWRITTEN_BYTES_MAX", 8 << 10)
    reading, writing = os.pipe()
    output = log_output.LogOutput(writing, "utf-8")
    rig.origin.gateway.context.access_log = AccessLog(output.write_lines, "m1", as_json=True)
    client, count, server = await rig.origin.connect(), 200, None
    for _ in range(count):  # three times what a pipe holds
        client.send(request("/docs/" + "a" * 900))
        server = server or await rig.owner.accept()
        await server.read_request()
        server.send(response())
        assert (await client.read_response()).status == 200
        await rig.advance(1)
    dropped = rig.origin.gateway.take_report().log_lines_dropped
    assert 0 < dropped < count

    def read_the_rest() -> list[int]:
        with os.fdopen(reading, "rb") as pipe:
            return [json.loads(pipe.readline())["status"] for _ in range(count - dropped)]

    assert set(await asyncio.to_thread(read_the_rest)) == {200}
    await rig.until(lambda: not output._catching_up)
    os.close(writing)


def test_each_write_to_a_shared_pipe_ends_with_a_whole_line(monkeypatch):
    writes = []
    monkeypatch.setattr(log_output.LogOutput, "_has_room", lambda *_: True)
    monkeypatch.setattr(log_output.os, "write", lambda _, data: writes.append(data) or len(data))
    log_output.LogOutput(-1, "utf-8").write_lines(lines := (b"x" * 999 + b"\n") * 10)
    monkeypatch.undo()
    assert b"".join(writes) == lines
    assert [len(each) for each in writes] == [4_000, 4_000, 2_000]


async def test_responses_are_counted_by_code_and_timed_until_they_begin(rig):
    client = await rig.origin.send("/docs/a")
    server, _ = await rig.owner.receive()
    rig.now_ms += 30
    server.send(STREAM.replace(b"200", b"500"))
    await client.read_until(b"abc\r\n")
    rig.now_ms += 900
    server.send(b"0\r\n\r\n")
    await client.read(5)
    await client.ask("/api")
    report = rig.origin.gateway.take_report()
    assert report.responses == {("/docs/{key}", "500"): 1, ("/api", "400"): 1}
    *buckets, sum_ms = report.waits["/docs/{key}"]
    assert (limits.RESPONSE_BOUNDS_MS[buckets.index(1)], sum(buckets), sum_ms) == (50, 1, 30)


async def test_a_timeout_gives_504_and_says_whether_the_request_may_have_run():
    async with running_rig(routes=TIMED) as rig:
        running = await rig.origin.send("/docs/a")
        server, _ = await rig.owner.receive()
        rig.publish(None)
        waiting = await rig.origin.send("/docs/a", "POST")
        await rig.until_waiting()
        await rig.advance(2_999)
        assert not rig.origin.logged()
        await rig.advance(1)
        assert (await running.read_response()).failure == (504, "DEADLINE_EXCEEDED", "unknown")
        assert (await waiting.read_response()).failure == (504, "DEADLINE_EXCEEDED", "no")
        assert await server.ending() == (b"", "reset")
        assert not rig.origin.gateway.dispatcher.waiting


async def test_a_timeout_resets_a_started_response_but_no_websocket_and_no_other_route():
    async with running_rig(routes=TIMED) as rig:
        socket, socket_server = await rig.websocket()
        stream = await rig.origin.send("/docs/a")
        (await rig.owner.receive())[0].send(STREAM)
        await stream.read_until(b"abc\r\n")
        other = await rig.origin.send("/docs/a")
        server, _ = await rig.owner.receive()
        server.send(response())
        await other.read_response()
        other.send(request("/api", headers="X-Tenant: a\r\n"))
        await server.read_request()

        await rig.advance(3_000)
        assert await stream.ending() == (b"", "reset")
        assert rig.origin.cuts() == {"timeout": 1}
        socket_server.send(frame(b"still open"))
        assert (await socket.read_frame())[1] == b"still open"
        server.send(response())
        assert (await other.read_response()).status == 200


async def test_the_limit_of_a_key_holds_across_origins_and_recovers_after_a_cancellation():
    async with running_rig(requests_per_key_max=2) as rig:
        await rig.websocket()
        second = await rig.owner.send("/docs/%61")
        server, _ = await rig.owner.receive()
        for node in (rig.origin, rig.owner):
            refused = await (await node.connect()).ask("/docs/a", "POST")
            assert refused.failure == (503, "OVERLOADED", "no")
        await rig.origin.send("/docs/b")
        assert (await rig.owner.receive())[1].line == "GET /docs/b"

        second.close()
        await server.ending()
        await rig.origin.send("/docs/a", "PUT")
        assert (await rig.owner.receive())[1].line == "PUT /docs/a"
        rig.revoke(within_ms=0)
        assert not rig.owner.gateway.owner.key_limit.keys
