"""Coverage-guided fuzzing of a gateway with HTTP/1.1: `make fuzz`. Inputs are as in `fuzz_grpc`.

The gateway must not raise, and must keep nothing after the connections have closed. Independent
parsers must accept all that it sends. Each request at the server must have the key that a lenient
server reads from it, and each line of the access log must be one JSON object.
"""

import json
import posixpath
import re
from contextlib import suppress
from typing import ClassVar
from urllib.parse import parse_qs, unquote

import h11
import httptools

from tests.parti_gateway import exchanges
from tests.parti_gateway.exchanges import OK, ask
from tests.parti_gateway.fuzz_grpc import (
    BULK,
    CLIENT,
    FULL,
    HANG_UP,
    LEASE,
    LEAVE,
    MOVE,
    SERVER,
    TICK,
    Conversation,
    fuzz,
)

ROUTES = [
    {"path": "/docs/{key}"},
    {"path": "/api", "header": "X-Tenant", "timeout": "6s"},
    {"path": "/q", "query": "id"},
    {"path": "/app", "cookie": "sid", "mint": True},
    {"path": "/", "local": True},
]


def seeds():
    """Return the exchanges of the comparison with nginx, and some that meet events."""
    table = [
        each.request + SERVER + each.answer + CLIENT + each.later + HANG_UP * each.closes
        for each in exchanges.EXCHANGES.values()
    ]
    upload = ask("PUT /api", "X-Tenant: a", "Content-Length: 65536")
    socket = ask("GET /docs/a", *exchanges.WEBSOCKET)
    switched = exchanges.reply("101 Go", "Connection: upgrade", "Upgrade: websocket")
    return [
        *(each for each in table if len(each) < 1_000),
        upload + BULK + SERVER + OK + BULK * 3 + ask("GET /docs/a") + SERVER + OK,
        upload + SERVER + OK + BULK + MOVE + TICK + TICK,
        upload + FULL + SERVER + OK + LEASE + BULK + FULL,
        upload + LEAVE + TICK * 3,
        socket + SERVER + switched + b"\x81\x01a" + MOVE + CLIENT + b"\x88\x80\0\0\0\0" + HANG_UP,
        ask("GET /app", 'Cookie: a=b; sid=""', "X-Forwarded-Proto: https") + SERVER + OK,
        ask("GET /api", "X-Tenant: a", "Accept: text/event-stream") + TICK * 2,
        ask("GET /docs/a/hook") + ask("GET //a/b;c"),
    ]


class HttpConversation(Conversation):
    settings: ClassVar = {
        "routes": json.dumps(ROUTES),
        "partitions_path": "/docs/a/hook",
        "requests_per_key_max": 1,
        "traces": True,
    }
    greeting = b""
    bulk = bytes(16_384)

    def connect(self):
        from parti_gateway.access_log import AccessLog  # noqa: PLC0415
        from parti_gateway.origin.client import Client  # noqa: PLC0415

        self.log = []
        log = AccessLog(lambda lines: not self.log.append(lines), "m1", as_json=True)
        self.gateway.context.access_log = log
        self.client.protocol = Client(self.gateway.clients)
        self.client.protocol.connection_made(self.client)

    def check(self):
        assert not self.gateway.owner.key_limit.keys
        assert not any(timeout.due for timeout in self.gateway.clients.timeouts.values())
        lines = [json.loads(line) for line in b"".join(self.log).splitlines()]
        if not any(line["method"] == "HEAD" for line in lines):  # the parser would expect a body
            with suppress(httptools.HttpParserUpgrade):
                httptools.HttpResponseParser(object()).feed_data(self.client.written)
        return sum(map(valid_requests, self.servers.values()))


def valid_requests(received):
    """Return the number of requests in what a server has received. The last may be cut off."""
    count = 0
    while received:
        parser = h11.Connection(h11.SERVER, max_incomplete_event_size=1 << 20)
        parser.receive_data(received)
        if (request := parser.next_event()) is h11.NEED_DATA:
            break
        count += 1
        check_key(request)
        while isinstance(event := parser.next_event(), h11.Data):
            pass
        if event is h11.NEED_DATA or b"upgrade" in dict(request.headers):
            break
        assert not [name for name, _ in event.headers if name.startswith(b"parti-")]
        received = parser.trailing_data[0]
    return count


def check_key(request):
    path, _, query = request.target.decode().partition("?")
    path = posixpath.normpath(unquote(re.sub(";[^/]*", "", path)))
    first, second, third, *_ = [*path.strip("/").split("/"), "", ""]
    assert (first.lower(), second.lower(), third.lower()) != ("docs", "a", "hook")
    keys = [unquote(value.decode()) for name, value in request.headers if name == b"parti-key"]
    if first.lower() == "docs":
        assert keys == [second] * bool(second)
    elif first.lower() == "q":
        assert keys == parse_qs(query).get("id", [])
    elif first.lower() == "api":
        tenants = [value for name, value in request.headers if name == b"x-tenant" and value]
        assert keys == [unquote(each) for each in tenants]


if __name__ == "__main__":
    fuzz(HttpConversation, seeds)
