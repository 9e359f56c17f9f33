"""Sends the same exchanges through a real nginx and through two gateways, and compares outcomes.

The gateways run on uvloop, as in their process. Client and server read with h11.
"""

import asyncio
import re
import socket
from contextlib import suppress
from dataclasses import asdict, dataclass, field

import h11
import pytest
import uvloop

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from tests.kube.scenarios.console import section
from tests.manual.pages import DOCS, written
from tests.parti_gateway.exchanges import EXCHANGES, ROUTES, Exchange
from tests.parti_gateway.rig import WAIT_S, running_rig
from tests.parti_gateway.wire import Peer
from tests.support.nginx import running_nginx

# What an Ingress sets, so that nginx streams both ways and accepts what the gateway's limits do.
NGINX = """
map $http_upgrade $upgrading {{ default upgrade; "" ""; }}
server {{
  listen 127.0.0.1:{port}; server_name localhost;
  large_client_header_buffers 4 32k; ignore_invalid_headers off; client_max_body_size 0;
  location / {{
    proxy_pass http://127.0.0.1:{server}; proxy_http_version 1.1; proxy_redirect off;
    proxy_buffering off; proxy_request_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k;
    proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $upgrading;
  }}
}}
"""
# The headers that each proxy writes in its own way.
OWN = re.compile(r"parti-.*|connection|content-length|transfer-encoding|date|server")


@dataclass
class Outcome:
    """What the client has received, and then what the server has received last."""

    statuses: list[int] = field(default_factory=list)
    headers: list[tuple[str, str]] = field(default_factory=list)
    length: str | None = None
    body: bytes = b""
    trailers: list[tuple[str, str]] = field(default_factory=list)
    is_cut: bool = False
    runs: int = 0
    method: str = ""
    target: str = ""
    host: str = ""
    forwarded_for: str = ""
    sent_headers: list[tuple[str, str]] = field(default_factory=list)
    sent_body: bytes = b""
    sent_trailers: list[tuple[str, str]] = field(default_factory=list)


def texts(headers) -> list[tuple[str, str]]:
    return [(name.decode(), value.decode("latin-1")) for name, value in headers]


def end_to_end(headers) -> list[tuple[str, str]]:
    """Return the headers by name; only the order of those with the same name has a meaning."""
    kept = [(n, v.lower() if n == "upgrade" else v) for n, v in headers if not OWN.fullmatch(n)]
    return sorted(kept, key=lambda header: header[0])


async def next_event(parser: h11.Connection, peer: Peer):
    while (event := parser.next_event()) is h11.NEED_DATA:
        parser.receive_data(await peer.reader.read(1 << 18))
    return event


async def serve(peer: Peer, exchange: Exchange, seen: Outcome) -> None:
    """Answer the requests of one connection, and record the last one."""
    unread = b""
    while True:
        parser = h11.Connection(h11.SERVER, max_incomplete_event_size=1 << 20)
        if unread:
            parser.receive_data(unread)
        if not isinstance(head := await next_event(parser, peer), h11.Request):
            return
        headers = texts(head.headers)
        seen.method, seen.target, seen.sent_body = head.method.decode(), head.target.decode(), b""
        seen.host, seen.forwarded_for = dict(headers)["host"], dict(headers)["x-forwarded-for"]
        seen.sent_headers = end_to_end(
            h for h in headers if h[0] not in ("host", "x-forwarded-for")
        )
        if exchange.answers_early:
            peer.send(exchange.answer)
        elif parser.they_are_waiting_for_100_continue:
            peer.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        if exchange.answers_early and exchange.closes:
            return
        while isinstance(event := await next_event(parser, peer), h11.Data):
            seen.sent_body += event.data
        seen.runs, seen.sent_trailers = seen.runs + 1, texts(event.headers)
        if exchange.answers_early:
            return
        peer.send(exchange.answer)
        if exchange.closes:
            return
        unread = parser.trailing_data[0]


async def read_responses(peer: Peer, exchange: Exchange, seen: Outcome) -> None:
    unread, later = b"", exchange.later
    for _ in range(exchange.responses):
        parser = h11.Connection(h11.CLIENT, max_incomplete_event_size=1 << 20)
        method = "HEAD" if exchange.request.startswith(b"HEAD") else "GET"
        parser.send(
            h11.Request(method=method, target="/", headers=[("Host", "a"), ("Upgrade", "a")])
        )
        if unread:
            parser.receive_data(unread)
        seen.body = b""
        while not isinstance(event := await next_event(parser, peer), h11.EndOfMessage):
            if isinstance(event, h11.Data):
                seen.body += event.data
                continue
            seen.statuses.append(event.status_code)
            seen.headers = end_to_end(texts(event.headers))
            seen.length = dict(texts(event.headers)).get("content-length")
            if event.status_code == 101:
                return
            peer.send(later)
            later = b""
        seen.trailers, unread = texts(event.headers), parser.trailing_data[0]


async def outcome_of(exchange: Exchange, address: str, listening: socket.socket) -> Outcome:
    seen, handlers = Outcome(), []

    async def handle(peer: Peer) -> None:
        try:
            with suppress(OSError, h11.ProtocolError):
                await serve(peer, exchange, seen)
        finally:
            peer.writer.close()

    def accept(*streams) -> None:
        handlers.append(asyncio.create_task(handle(Peer(*streams))))

    server = await asyncio.start_server(accept, sock=listening.dup())
    client = await Peer.connect(address)
    try:
        client.send(exchange.request)
        try:
            await read_responses(client, exchange, seen)
        except OSError, h11.ProtocolError:  # how much of it arrives before a reset may vary
            seen.is_cut, seen.statuses, seen.length, seen.body = True, [], None, b""
        if exchange.answers_early:
            await asyncio.gather(*handlers)
    finally:
        client.close()
        server.close()
        for each in handlers:
            each.cancel()
        await asyncio.gather(*handlers, return_exceptions=True)
    if not seen.runs and not exchange.answers_early:  # the proxy has refused the request
        return Outcome(seen.statuses)
    if seen.statuses == [502]:  # each proxy has its own page
        seen.headers, seen.length, seen.body = [], None, b""
    return seen


async def through_gateways(exchange: Exchange, listening: socket.socket) -> Outcome:
    routes = routes_to_json(routes_from_flags(ROUTES))
    async with running_rig(routes=routes, server_port=listening.getsockname()[1]) as rig:
        running = asyncio.create_task(outcome_of(exchange, rig.origin.address, listening))
        while not (await asyncio.wait([running], timeout=0.01))[0]:
            if rig.origin.gateway.dispatcher.links.up.get(rig.owner.member):
                await rig.advance(10)  # for the pause before a repeat
        return running.result()


def run(trial):
    return uvloop.run(asyncio.wait_for(trial, WAIT_S))


@pytest.fixture(scope="module")
def nginx(tmp_path_factory):
    """Yield the address of nginx, and the listening socket of the server behind it."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        with running_nginx(tmp_path_factory.mktemp("nginx"), NGINX, port) as (address, _):
            yield address, listening


def assert_expected(outcome: Outcome, exchange: Exchange) -> None:
    assert {name: getattr(outcome, name) for name in exchange.expected} == exchange.expected


@pytest.mark.external
@pytest.mark.parametrize("name", EXCHANGES)
def test_the_outcome_is_that_of_nginx_unless_the_difference_is_documented(nginx, name):
    exchange = EXCHANGES[name]
    with socket.create_server(("127.0.0.1", 0)) as listening:
        ours = run(through_gateways(exchange, listening))
    assert_expected(ours, exchange)
    if not exchange.differs:  # versions of nginx treat the other exchanges in different ways
        assert asdict(ours) == asdict(run(outcome_of(exchange, *nginx)))


def test_the_manual_lists_exactly_the_deliberate_differences():
    table = section(written(DOCS / "reference/gateway.md"), "Differences from nginx")
    _, *listed = re.findall(r"^\| (.*?) \|", table, re.MULTILINE)
    assert set(listed) == {each.differs for each in EXCHANGES.values()} - {""}
