"""The HTTP server over real sockets: responses, limits and the closing of connections."""

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

import pytest

from parti_common.net.addresses import split_address
from parti_server.http import connection as http_connection
from parti_server.http import server as http
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_server.http.server import HttpBindError, HttpServer
from parti_sidecar.http_api.pages import ClusterPage, MemberRow, sidecar_routes
from tests.support.waiting import until

DEADLINE_S = 5.0
LARGE_BYTES = 64 << 20
CLOSE = "Host: x\r\nConnection: close\r\n"


class View:
    """A fake `SidecarView` whose state the test sets."""

    def __init__(self) -> None:
        self.missing: tuple[str, ...] = ()
        self.page = ClusterPage("c1", "m1", "ready", 3, 41, 64, 1, 2, ())

    def why_not_started(self) -> tuple[str, ...]:
        return ()

    def why_unhealthy(self) -> tuple[str, ...]:
        return ()

    def why_not_ready(self) -> tuple[str, ...]:
        return self.missing

    def why_stuck(self) -> tuple[str, ...]:
        return ()

    def cluster_page(self) -> ClusterPage:
        return self.page


async def echo(request: HttpRequest) -> HttpResponse:
    text = f"{request.method} {request.query} {len(request.body)}"
    return HttpResponse(200, text.encode())


async def crash(_request: HttpRequest) -> HttpResponse:
    raise ValueError("secret words")


async def large(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(200, bytes(LARGE_BYTES))


async def page(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(200, bytes(60_000))


async def sleep(_request: HttpRequest) -> HttpResponse:
    await asyncio.Event().wait()
    raise AssertionError("the event is never set")


@asynccontextmanager
async def serving(view: View | None = None) -> AsyncIterator[tuple[HttpServer, str]]:
    server = HttpServer()
    server.add_routes(sidecar_routes(view or View(), echo))
    server.add_routes({"/echo": {"GET": echo, "PUT": echo}})
    server.add_routes(
        {
            "/crash": {"GET": crash},
            "/sleep": {"GET": sleep},
            "/large": {"GET": large},
            "/page": {"GET": page},
        }
    )
    address = await server.start("127.0.0.1:0")
    try:
        yield server, address
    finally:
        await server.stop()


async def talk(address: str, raw: bytes) -> tuple[int, dict[str, str], bytes]:
    """Send raw bytes, read until the connection closes, and return the first response."""
    async with asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(*split_address(address))
        writer.write(raw)
        received = await reader.read()
        writer.close()
    head, _, body = received.partition(b"\r\n\r\n")
    status_line, *lines = head.decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (each.partition(": ") for each in lines)}
    assert len(headers) == len(lines)
    return int(status_line.split(" ")[1]), headers, body


async def get(address: str, path: str, method: str = "GET") -> tuple[int, dict[str, str], bytes]:
    return await talk(address, f"{method} {path} HTTP/1.1\r\n{CLOSE}\r\n".encode())


async def test_probes_list_their_unmet_conditions() -> None:
    view = View()
    async with serving(view) as (_, address):
        for path in ("/startupz", "/healthz", "/readyz", "/handlerz"):
            status, headers, body = await get(address, path)
            assert (status, json.loads(body)) == (200, {"ok": True, "reasons": []})
            assert headers["content-type"] == "application/json"
        view.missing = ("not in a cluster yet",)
        status, _, body = await get(address, "/readyz")
        assert (status, json.loads(body)["reasons"]) == (503, ["not in a cluster yet"])
        assert (await get(address, "/healthz"))[0] == 200


@pytest.mark.parametrize(("problem", "status"), [("", 503), ("connection refused", 200)])
async def test_turns_that_wait_for_a_failing_database_are_no_reason_to_restart(problem, status):
    view = View()
    view.why_stuck = lambda: ("handlers hang",)
    answer = sidecar_routes(view, echo, database_problem=lambda: problem)["/handlerz"]["GET"]
    assert (await answer(HttpRequest("GET", "/handlerz", "", {}))).status == status


@pytest.mark.parametrize("problem", ["", "connection refused"])
@pytest.mark.parametrize(
    ("query", "status"), [("", 200), ("frozen=false", 200), ("frozen=true", 503), ("frozen", 503)]
)
async def test_a_frozen_worker_fails_only_the_probe_that_asks(problem, query, status):
    view = View()
    view.frozen_worker = lambda: ("frozen",)
    answer = sidecar_routes(view, echo, database_problem=lambda: problem)["/handlerz"]["GET"]
    assert (await answer(HttpRequest("GET", "/handlerz", query, {}))).status == status


async def test_with_certificates_only_this_machine_sees_the_members() -> None:
    answer = sidecar_routes(View(), echo, guarded=True)["/"]["GET"]
    headers = {"host": "10.0.0.7:5103"}
    assert (await answer(HttpRequest("GET", "/", "", headers, peer="10.0.0.9"))).status == 403
    headers = {"host": "localhost:5103"}
    assert (
        await answer(HttpRequest("GET", "/", "", headers, peer="::ffff:127.0.0.1"))
    ).status == 200


async def test_the_page_shows_members_and_escapes_their_names() -> None:
    view = View()
    row = MemberRow("<script>", "0a", "127.0.0.1:1", "voter", True, "ready", 22)
    view.page = ClusterPage("c1", "m1", "ready", 3, 41, 64, 1, 2, (row,))
    async with serving(view) as (_, address):
        status, headers, body = await get(address, "/")
    text = body.decode()
    assert status == 200
    assert "default-src 'none'" in headers["content-security-policy"]
    assert "<script>" not in text
    assert "<td>&lt;script&gt;</td>" in text
    assert "<td>leader</td>" in text
    assert '<td class="n">22</td>' in text
    assert "64 partitions, 1 free, 2 on the move" in text


async def test_the_page_shows_that_a_member_has_no_cluster() -> None:
    view = View()
    view.page = ClusterPage("", "m1", "waiting", 0, 0, 0, 0, 0, ())
    async with serving(view) as (_, address):
        assert b"not in a cluster yet" in (await get(address, "/"))[2]


async def test_unknown_paths_and_methods() -> None:
    async with serving() as (server, address):
        assert (await get(address, "/nothing"))[0] == 404
        status, headers, _ = await get(address, "/readyz", "DELETE")
        assert (status, headers["allow"]) == (405, "GET")
        assert server.answers == {("other", 404): 1, ("/readyz", 405): 1}


async def test_head_gives_the_headers_only() -> None:
    async with serving() as (_, address):
        status, headers, body = await get(address, "/echo", "HEAD")
        assert (status, headers["content-length"], body) == (200, "7", b"")


async def test_requests_follow_each_other_on_one_connection() -> None:
    async with serving() as (_, address), asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(*split_address(address))
        for n in range(3):
            writer.write(f"GET /echo?{n} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            head = await reader.readuntil(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 200")
            assert await reader.readexactly(7) == f"GET {n} 0".encode()
        writer.close()


async def test_bodies_are_read_up_to_the_limit() -> None:
    size = http.BODY_BYTES_MAX
    async with serving() as (_, address):
        head = f"PUT /echo HTTP/1.1\r\n{CLOSE}Content-Length: {size}\r\n\r\n"
        status, _, body = await talk(address, head.encode() + b"x" * size)
        assert (status, body) == (200, f"PUT  {size}".encode())
        chunk = b"%x\r\n%b\r\n" % (size, b"x" * size)
        head = f"PUT /echo HTTP/1.1\r\n{CLOSE}Transfer-Encoding: chunked\r\n\r\n"
        status, headers, _ = await talk(address, head.encode() + chunk + b"1\r\ny\r\n")
        assert (status, headers["connection"]) == (413, "close")


async def test_expect_100_continue_is_answered() -> None:
    async with serving() as (_, address), asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(*split_address(address))
        head = f"PUT /echo HTTP/1.1\r\n{CLOSE}Expect: 100-continue\r\nContent-Length: 1\r\n\r\n"
        writer.write(head.encode())
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 100")
        writer.write(b"x")
        assert (await reader.read()).endswith(b"PUT  1")
        writer.close()


@pytest.mark.parametrize(
    ("raw", "status"),
    [
        (b"nonsense\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),  # no Host
        (b"GET / HTTP/1.1\r\nHost: x\r\nA b: c\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: odd\r\n\r\n", 501),
        (b"GET / HTTP/1.1\r\nHost: x\r\nA: " + b"b" * (32 << 10), 431),
    ],
)
async def test_malformed_requests_are_refused_and_the_server_continues(
    raw: bytes, status: int
) -> None:
    async with serving() as (_, address):
        found, headers, _ = await talk(address, raw)
        assert (found, headers["connection"]) == (status, "close")
        assert (await get(address, "/healthz"))[0] == 200


async def test_a_handler_exception_is_logged_and_hidden_from_the_client(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with serving() as (_, address):
        status, _, body = await get(address, "/crash")
        assert (status, b"secret" in body) == (500, False)
        assert "secret words" in caplog.text
        assert (await get(address, "/healthz"))[0] == 200


async def test_a_slow_handler_gets_504(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "HANDLER_TIMEOUT_S", 0.01)
    async with serving() as (_, address):
        assert (await get(address, "/sleep"))[0] == 504


async def test_a_slow_request_gets_408(monkeypatch: pytest.MonkeyPatch) -> None:
    # long enough for the first bytes
    monkeypatch.setattr(http_connection, "REQUEST_TIMEOUT_S", 1.0)
    async with serving() as (_, address):
        assert (await talk(address, b"GET / HTTP/1.1\r\nHost:"))[0] == 408


@pytest.mark.slow
async def test_an_unread_response_is_aborted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_connection, "ANSWER_TIMEOUT_S", 0.05)
    async with serving() as (server, address), asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(*split_address(address), limit=1)
        writer.write(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n")
        await until(lambda: server.answers["/large", 200] == 1)
        await until(lambda: not server.connections)
        received = 0
        with contextlib.suppress(ConnectionError):
            while chunk := await reader.read(1 << 20):
                received += len(chunk)
        assert received < LARGE_BYTES
        writer.close()


@pytest.mark.slow
async def test_unread_responses_are_limited_in_bytes_and_the_oldest_is_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(http_connection, "ANSWER_TIMEOUT_S", 600.0)
    async with serving() as (server, address), contextlib.AsyncExitStack() as callers:
        readers = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection(*split_address(address))
            callers.callback(writer.close)
            writer.write(f"GET /large HTTP/1.1\r\n{CLOSE}\r\n".encode())
            await reader.readuntil(b"\r\n\r\n")
            readers.append(reader)
        assert (len(server.connections), server.connections_refused) == (1, 2)
        assert len(await readers[-1].read()) == LARGE_BYTES
        await until(lambda: not server.connections)
        assert not server.local.unread


async def test_a_slow_caller_gets_the_rest_of_the_last_answer() -> None:
    async with serving() as (server, address), asyncio.timeout(DEADLINE_S):
        with socket.socket() as caller:
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
            caller.connect(split_address(address))
            await until(lambda: bool(server.connections))
            (connection,) = server.connections
            held = connection._transport.get_extra_info("socket")
            held.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            caller.sendall(b"GET /page HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            await until(lambda: server.answers["/page", 200] == 1)
            caller.setblocking(False)
            received = b""
            while chunk := await asyncio.get_running_loop().sock_recv(caller, 1 << 16):
                received += chunk
    assert len(received.partition(b"\r\n\r\n")[2]) == 60_000


@pytest.mark.slow
async def test_an_unread_remainder_of_a_response_does_not_leak_the_socket(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The remainder is too small to pause writing, but too large for the kernel's buffer."""
    monkeypatch.setattr(http_connection, "ANSWER_TIMEOUT_S", 0.05)
    with socket.socket() as caller:
        caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        async with serving() as (server, address), asyncio.timeout(DEADLINE_S):
            caller.connect(split_address(address))
            await until(lambda: bool(server.connections))
            (connection,) = server.connections
            held = connection._transport.get_extra_info("socket")
            held.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            caller.sendall(b"GET /page HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            await until(lambda: server.answers["/page", 200] == 1)
            await until(lambda: held.fileno() == -1)


async def test_a_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_connection, "REQUEST_TIMEOUT_S", 0.05)
    async with serving() as (_, address), asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(*split_address(address))
        assert await reader.read() == b""
        writer.close()


async def test_connections_are_bounded() -> None:
    async with serving() as (server, address), asyncio.timeout(DEADLINE_S):
        server.local.connections_max = 1
        _, first = await asyncio.open_connection(*split_address(address))
        first.write(b"GET /sleep HTTP/1.1\r\nHost: x\r\n\r\n")
        await until(lambda: any(not each.is_idle for each in server.connections))
        reader, second = await asyncio.open_connection(*split_address(address))
        assert await reader.read() == b""
        assert server.connections_refused == 1
        first.close()
        second.close()
        for each in server.connections:
            each.abort()
        await until(lambda: not server.connections)
        assert (await get(address, "/healthz"))[0] == 200


async def test_an_idle_connection_is_evicted_for_a_probe() -> None:
    async with serving() as (server, address), asyncio.timeout(DEADLINE_S):
        server.local.connections_max = 2
        silent = [await asyncio.open_connection(*split_address(address)) for _ in range(2)]
        await until(lambda: len(server.connections) == 2)
        assert (await get(address, "/healthz"))[0] == 200
        assert await silent[0][0].read() == b"", "the oldest is evicted"
        for _, writer in silent:
            writer.close()
        assert server.connections_refused == 0


async def test_keep_alive_is_disabled_near_the_connection_limit() -> None:
    async with serving() as (server, address):
        server.local.connections_max = 2
        _, idle = await asyncio.open_connection(*split_address(address))
        await until(lambda: len(server.connections) == 1)
        status, headers, _ = await talk(address, b"GET /echo HTTP/1.1\r\nHost: x\r\n\r\n")
        assert (status, headers["connection"]) == (200, "close")
        idle.close()


async def test_stop_ends_connections_and_leaves_no_task() -> None:
    async with serving() as (server, address):
        reader, writer = await asyncio.open_connection(*split_address(address))
        await until(lambda: len(server.connections) == 1)
        await server.stop()
        async with asyncio.timeout(DEADLINE_S):
            assert await reader.read() == b""
        writer.close()
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.slow
async def test_stop_lets_a_large_answer_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "LAST_ANSWERS_S", 60.0)
    monkeypatch.setattr(http_connection, "ANSWER_TIMEOUT_S", 60.0)
    async with serving() as (server, address):
        reader, writer = await asyncio.open_connection(*split_address(address))
        writer.write(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        _, body = await asyncio.gather(server.stop(), reader.read())
        writer.close()
        assert len(body) == LARGE_BYTES


async def test_an_occupied_address_is_named() -> None:
    async with serving() as (_, address):
        with pytest.raises(HttpBindError, match=address) as caught:
            await HttpServer().start(address)
        assert caught.value.address == address


async def test_ipv6_works() -> None:
    server = HttpServer()
    server.add_routes({"/echo": {"GET": echo}})
    address = await server.start("[::1]:0")
    try:
        assert address.startswith("[::1]:")
        assert (await get(address, "/echo"))[0] == 200
    finally:
        await server.stop()


@pytest.mark.parametrize(
    ("every", "reached"),
    [
        ("0.0.0.0", "127.0.0.1"),
        ("0.0.0.0", "[::1]"),
        ("[::]", "127.0.0.1"),
        ("[::]", "[::1]"),
    ],
)
async def test_every_address_of_the_machine_is_reached(every: str, reached: str) -> None:
    """A kubelet probes the address of the pod, which may be of either family."""
    server = HttpServer()
    server.add_routes({"/echo": {"GET": echo}})
    address = await server.start(f"{every}:0")
    try:
        assert (await get(address.replace(every, reached), "/echo"))[0] == 200
    finally:
        await server.stop()


@pytest.mark.slow_cases
@pytest.mark.parametrize("leaves", [True, False])
async def test_a_stream_ends_when_its_caller_leaves_or_stops_reading(*, leaves: bool) -> None:
    ended = asyncio.Event()

    async def pieces() -> AsyncGenerator[HttpResponse | bytes]:
        yield HttpResponse(200, b"first ", stall_s=0.05)
        try:
            yield b"second" + bytes(0 if leaves else LARGE_BYTES)
            await asyncio.Event().wait()
        finally:
            ended.set()

    async def stream(_request: HttpRequest) -> AsyncGenerator[HttpResponse | bytes]:
        return pieces()

    async with serving() as (server, address), asyncio.timeout(4 * DEADLINE_S):
        server.add_routes({"/stream": {"GET": stream}})
        reader, writer = await asyncio.open_connection(*split_address(address))
        writer.write(b"GET /stream HTTP/1.1\r\nHost: x\r\n\r\n")
        if leaves:
            assert b"content-length" not in await reader.readuntil(b"first second")
            writer.close()
        await ended.wait()
        writer.close()


@pytest.mark.parametrize("rest", [b"\n\n", b"\r\nConnection: keep-alive\r\n\r\n"])
async def test_a_request_of_http_1_0_needs_no_host_and_ends_its_connection(rest: bytes) -> None:
    async with serving() as (_, address):
        assert (await talk(address, b"GET /healthz HTTP/1.0" + rest))[0] == 200
