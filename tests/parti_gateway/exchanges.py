"""The table of exchanges that `test_beside_nginx.py` sends through nginx and through the gateway.

It covers what RFC 9110 and RFC 9112 require of a proxy. A number in a comment is a section of them.
"""

import gzip
from dataclasses import dataclass, field

ROUTES = ("/docs/{key}", "/api,header=X-Tenant", "/q,query=id", "/app,cookie=sid,mint")
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHUNKED = "Transfer-Encoding: chunked"
WEBSOCKET = ("Connection: keep-alive, Upgrade", "Upgrade: WebSocket")
PREFLIGHT = ("Origin: http://a", "Access-Control-Request-Method: PUT")
ZIPPED = gzip.compress(b"text", mtime=0)

# The deliberate differences, by the first cell of their row in the table of the gateway's page.
TRAILERS = "Trailers"
INTERIM = "Interim responses, such as 103"
EARLY_ANSWER = "An answer below 400 before the end of the upload"
CONNECTION = "Headers that `Connection` names"
REPAIRED = "A response with a repeated length, a folded line or a space before a colon"
BAD_RESPONSE = "Any other invalid response"
LINE_FEED = "A request with bare line feeds, extra spaces or control characters"
TARGET = "A target with `#` or with unencoded bytes beyond ASCII"
PATH = "A path with a dot segment, a backslash or an encoded control character"
KEY = "A missing, repeated or ambiguous key"
CODING = "A request with a transfer coding other than `chunked`"
TRACE = "The method `TRACE`"
TUNNEL = "The method `CONNECT`"
UPGRADE = "An upgrade to another protocol than WebSocket"
EXPECT = "`Expect: 100-continue`"
LOST = "A server that closes without an answer"


def head(line: str, *headers: str) -> bytes:
    return "\r\n".join([line, *headers, "", ""]).encode("latin-1")


def ask(start: str, *headers: str, body: bytes | None = None) -> bytes:
    """Return a request. It gets a Content-Length if it has a body and no other framing."""
    framed = body is None or any(each.lower().startswith(_FRAMING) for each in headers)
    length = () if framed else (f"Content-Length: {len(body)}",)
    return head(f"{start} HTTP/1.1", "Host: a", *headers, *length) + (body or b"")


def reply(status: str, *headers: str, body: bytes = b"") -> bytes:
    return head(f"HTTP/1.1 {status}", *headers) + body


_FRAMING = ("content-length", "transfer-encoding")
GET = ask("GET /docs/a")


@dataclass(frozen=True)
class Exchange:
    """What the client sends and the server answers, and the fields of the gateway's outcome."""

    request: bytes = GET
    answer: bytes = OK
    expected: dict = field(default_factory=lambda: {"statuses": [200], "body": b"ok", "runs": 1})
    differs: str = ""  # why nginx may have another outcome
    responses: int = 1
    later: bytes = b""  # the client sends this after the first response
    answers_early: bool = False  # the server answers after the head, and then reads the body
    closes: bool = False  # the server closes after its answer


def passes(request: bytes, differs: str = "", **at_server) -> Exchange:
    expected = {"statuses": [200], "body": b"ok", "runs": 1, **at_server}
    return Exchange(request, expected=expected, differs=differs)


def refused(request: bytes, differs: str = "", status: int = 400) -> Exchange:
    return Exchange(request, expected={"statuses": [status], "runs": 0}, differs=differs)


def relays(answer: bytes, differs: str = "", request=GET, *, closes=False, **at_client) -> Exchange:
    expected = {"statuses": [int(answer[9:12])], "runs": 1, "is_cut": False, **at_client}
    return Exchange(request, answer, expected, differs, closes=closes)


def fails(answer: bytes, differs: str = "") -> Exchange:
    return Exchange(GET, answer, {"statuses": [502], "runs": 1}, differs, closes=True)


def uploads(body: bytes, *headers: str) -> bytes:
    return ask("PUT /docs/a", CHUNKED, *headers, body=body)


REQUEST_LINES = {
    # RFC 9110, 9: every method is forwarded.
    **{
        f"the method {method}": passes(ask(f"{method} /docs/a"), method=method)
        for method in ("GET", "DELETE", "OPTIONS", "PROPFIND", "QUERY", "VERSION-CONTROL", "BAN")
    },
    "TRACE": passes(ask("TRACE /docs/a"), TRACE),
    "CONNECT": refused(head("CONNECT a:80 HTTP/1.1", "Host: a:80"), TUNNEL),
    "a method in lower case": refused(ask("get /docs/a")),
    # RFC 9112, 2.2 and 2.3
    "empty lines before the request": passes(b"\r\n\r\n" + GET),
    "HTTP/1.0 without a host": passes(head("GET /docs/a HTTP/1.0")),
    "a higher minor version": passes(head("GET /docs/a HTTP/1.2", "Host: a")),
    "bare line feeds": refused(b"GET /docs/a HTTP/1.1\nHost: a\n\n", LINE_FEED),
    "two spaces in the request line": refused(ask("GET  /docs/a"), LINE_FEED),
    # RFC 9112, 3.2
    "the absolute form": passes(ask("GET http://localhost/docs/a?b"), target="/docs/a?b"),
    "the absolute form with a user": refused(ask("GET http://" + "u@a/docs/a")),
    "no host": refused(head("GET /docs/a HTTP/1.1")),
    "two hosts": refused(ask("GET /docs/a", "Host: b")),
    "a host with a path": refused(head("GET /docs/a HTTP/1.1", "Host: a/b")),
    "a target of 8,000 bytes": passes(ask("GET /docs/a/" + "b" * 7_992)),
    "a space in the target": refused(ask("GET /docs/a b")),
    "a fragment": refused(ask("GET /docs/a#b"), TARGET),
    "unencoded UTF-8": refused(ask("GET /docs/a?b=\xc3\xa4"), TARGET),
    # RFC 9110, 7.7: a proxy does not change the path or the query.
    **{
        f"the target {target}": passes(ask(f"GET {target}"), target=target)
        for target in (
            "/docs/a?",
            "/docs/%61/%7e%C3%A4?%41=+&b[]=|{}^`%",
            "/docs/a/b%2Fc",
            "/docs/a//b/",
            "/docs/a/b;jsessionid=1",
            "/docs/a/.b/...",
            "/docs/a/!$&'()*+,=:@",
            "/q?id=a&style=b;c",
        )
    },
    "an invalid escape": refused(ask("GET /docs/a/%zz")),
    "an encoded NUL": refused(ask("GET /docs/a/%00")),
    "an encoded line feed": refused(ask("GET /docs/a/%0A"), PATH),
    "a dot segment": refused(ask("GET /docs/a/../b"), PATH),
    "a backslash": refused(ask("GET /docs/a/b%5Cc"), PATH),
    "an encoded slash in the key": refused(ask("GET /docs/a%2Fb"), KEY),
}

REQUEST_HEADERS = {
    # RFC 9110, 5
    "unknown, repeated and empty headers": passes(
        ask("GET /docs/a", "X-A: 1", "x-b:", "X-A: 2", "X_c.d: \t e  f ", "X-L: \xe4")
    ),
    "a cookie of 16 kB": passes(ask("GET /docs/a", "Cookie: a=" + "b" * 16_000)),
    "conditions, ranges and credentials": passes(
        ask("GET /docs/a", 'If-None-Match: "a"', "Range: bytes=0-1", "Authorization: Bearer a")
    ),
    "Via and Max-Forwards": passes(ask("OPTIONS /docs/a", "Via: 1.1 b", "Max-Forwards: 3")),
    "forwarding headers": passes(
        ask("GET /docs/a", "X-Forwarded-For: 10.0.0.1", "X-Forwarded-Proto: https", "Forwarded: a")
    ),
    "a space before the colon": refused(ask("GET /docs/a", "X-A : 1")),
    "a folded line": refused(ask("GET /docs/a", "X-A: 1", " 2")),
    "NUL in a value": refused(ask("GET /docs/a", "X-A: 1\x002")),
    "a bare carriage return": refused(ask("GET /docs/a", "X-A: 1\r2")),
    "another control character": refused(ask("GET /docs/a", "X-A: 1\x012"), LINE_FEED),
    # RFC 9110, 7.6.1 and 7.8
    "Keep-Alive and TE": passes(ask("GET /docs/a", "Keep-Alive: 5", "TE: gzip"), sent_headers=[]),
    "a header that Connection names": passes(
        ask("GET /docs/a", "Connection: , x-a,", "X-A: 1"), CONNECTION, sent_headers=[]
    ),
    "an offer of h2c": passes(
        ask("GET /docs/a", "Connection: Upgrade", "Upgrade: h2c"), UPGRADE, sent_headers=[]
    ),
    "a WebSocket": relays(
        reply("101 Switching Protocols", "Connection: upgrade", "Upgrade: websocket"),
        request=ask("GET /docs/a", *WEBSOCKET),
    ),
    "a refused WebSocket": relays(
        reply("403 No", "Content-Length: 0"), request=ask("GET /docs/a", *WEBSOCKET)
    ),
    "a preflight without the key's header": passes(ask("OPTIONS /api/cart", *PREFLIGHT)),
    "a preflight without the key's cookie": passes(ask("OPTIONS /app", *PREFLIGHT), headers=[]),
    "a request without its key": refused(ask("GET /api/cart"), KEY),
}

REQUEST_BODIES = {
    # RFC 9112, 6 and 7
    "an empty body": passes(ask("POST /docs/a", body=b""), sent_body=b""),
    "a GET with a body": passes(ask("GET /docs/a", body=b"a"), sent_body=b"a"),
    "a body of 3 MB": passes(ask("PUT /docs/a", body=bytes(3 << 20)), sent_body=bytes(3 << 20)),
    "a length with leading zeros": passes(
        ask("PUT /docs/a", "Content-Length: 001", body=b"a"), sent_body=b"a"
    ),
    "chunks": passes(
        uploads(b"1\r\na\r\n00A\r\n0123456789\r\n00\r\n\r\n"), sent_body=b"a0123456789"
    ),
    "chunk extensions": passes(
        uploads(b'1;a\r\na\r\n1 ; b = "c;\\""\r\nb\r\n0;d=e\r\n\r\n'), sent_body=b"ab"
    ),
    "Chunked in upper case": passes(
        ask("PUT /docs/a", "Transfer-Encoding: CHUNKED", body=b"0\r\n\r\n")
    ),
    "a request's trailers": passes(
        uploads(b"1\r\na\r\n0\r\nSum: 97\r\n\r\n", "Trailer: Sum"),
        TRAILERS,
        sent_trailers=[("sum", "97")],
        sent_headers=[("trailer", "Sum")],
    ),
    "a length and chunks": refused(uploads(b"0\r\n\r\n", "Content-Length: 5")),
    "two lengths": refused(ask("PUT /docs/a", "Content-Length: 1", "Content-Length: 2", body=b"a")),
    "a negative length": refused(ask("PUT /docs/a", "Content-Length: -1")),
    "chunks in HTTP/1.0": refused(head("PUT /docs/a HTTP/1.0", CHUNKED) + b"0\r\n\r\n"),
    "an invalid chunk size": refused(uploads(b"x\r\na\r\n0\r\n\r\n")),
    "a chunk size that overflows": refused(uploads(b"1" + b"0" * 16 + b"\r\na")),
    "the coding gzip": refused(ask("PUT /docs/a", "Transfer-Encoding: gzip, chunked"), CODING),
    # RFC 9110, 10.1.1
    "100 Continue": Exchange(
        ask("PUT /docs/a", "Expect: 100-continue", "Content-Length: 1"),
        expected={"statuses": [100, 200], "sent_body": b"a"},
        differs=EXPECT,
        later=b"a",
    ),
    # RFC 9112, 9.3.2 and 9.5
    "pipelined requests": Exchange(
        ask("PUT /docs/a", body=b"a") + uploads(b"1\r\nb\r\n0\r\n\r\n") + GET,
        expected={"statuses": [200] * 3, "runs": 3},
        responses=3,
    ),
    "an answer before the body": Exchange(
        ask("POST /docs/a", "Content-Length: 1000001", body=b"a"),
        expected={"statuses": [200], "sent_body": b"a" + bytes(1_000_000)},
        differs=EARLY_ANSWER,
        later=bytes(1_000_000),
        answers_early=True,
    ),
    "a refusal before the body": Exchange(
        ask("POST /docs/a", "Content-Length: 1000001", body=b"a"),
        reply("413 Too Large", "Content-Length: 2", "Connection: close", body=b"no"),
        {"statuses": [413], "body": b"no"},
        answers_early=True,
        closes=True,
    ),
}

RESPONSES = {
    # RFC 9110, 15, and RFC 9112, 4
    **{
        f"the status {status}": relays(reply(status, "Content-Length: 0"))
        for status in ("201 Created", "200 ", "200", "299 \xe4", "404 No", "503 Busy", "799 New")
    },
    "a redirect": relays(reply("307 There", "Location: /docs/b", "Content-Length: 0")),
    "103 Early Hints": relays(reply("103 Hints", "Link: </a>") + OK, INTERIM, statuses=[103, 200]),
    "a 1xx for HTTP/1.0": relays(
        reply("102 Busy") + OK, INTERIM, head("GET /docs/a HTTP/1.0"), statuses=[200]
    ),
    "101 without an offer": fails(reply("101 Go", "Connection: upgrade", "Upgrade: a"), UPGRADE),
    "no status line": fails(b"hello\r\n\r\n", BAD_RESPONSE),
    "a status of two digits": fails(reply("20 OK", "Content-Length: 0"), BAD_RESPONSE),
    "no answer": Exchange(GET, b"", {"statuses": [502], "runs": 2}, LOST, closes=True),
    "no answer to a POST": Exchange(
        ask("POST /docs/a"), b"", {"statuses": [502], "runs": 1}, closes=True
    ),
    # RFC 9110, 5, and RFC 9112, 5
    "repeated and empty response headers": relays(
        reply("200 OK", "Set-Cookie: a=1", "Set-Cookie: b=2", "X-A:", "Content-Length: 0"),
        headers=[("set-cookie", "a=1"), ("set-cookie", "b=2"), ("x-a", "")],
    ),
    "a response head of 60 kB": relays(
        reply("200 OK", "X-A: " + "a" * 60_000, "Content-Length: 0")
    ),
    "a response with bare line feeds": relays(
        b"HTTP/1.1 200 OK\nX-A: 1\nContent-Length: 2\n\nok", body=b"ok", headers=[("x-a", "1")]
    ),
    "a folded response line": relays(
        reply("200 OK", "X-A: 1", "\t2", "Content-Length: 0"), REPAIRED, headers=[("x-a", "1 2")]
    ),
    "a space before a response's colon": relays(
        reply("200 OK", "X-A : 1", "Content-Length: 0"), REPAIRED, headers=[("x-a", "1")]
    ),
    "a response header with a space in its name": fails(reply("200 OK", "X A: 1")),
    "NUL in a response header": fails(reply("200 OK", "X-A: 1\x002")),
    "a control character in a response": fails(reply("200 OK", "X-A: 1\x012"), BAD_RESPONSE),
    "a response header that Connection names": relays(
        reply("200 OK", "Connection: x-a", "X-A: 1", "Content-Length: 0"), CONNECTION, headers=[]
    ),
    "a server's offer of h2c": relays(
        reply("200 OK", "Connection: Upgrade", "Upgrade: h2c", "Content-Length: 0"),
        UPGRADE,
        headers=[],
    ),
    # RFC 9112, 6.3, 7 and 8
    "HEAD": relays(reply("200 OK", "Content-Length: 9"), request=ask("HEAD /docs/a"), length="9"),
    "HEAD of chunks": relays(reply("200 OK", CHUNKED), request=ask("HEAD /docs/a")),
    "204": relays(reply("204 None")),
    "304 with a length": relays(reply("304 Same", "Content-Length: 9"), length="9"),
    "a compressed body": relays(
        reply("200 OK", "Content-Encoding: gzip", f"Content-Length: {len(ZIPPED)}", body=ZIPPED),
        body=ZIPPED,
    ),
    "a body until the end": relays(b"HTTP/1.0 200 OK\r\n\r\nall", closes=True, body=b"all"),
    "a chunked response": relays(
        reply("200 OK", CHUNKED, body=b"1 ;a=b\r\na\r\n01\nb\n0\r\n\r\n"), body=b"ab"
    ),
    "chunks for HTTP/1.0": relays(
        reply("200 OK", CHUNKED, body=b"1\r\na\r\n0\r\n\r\n"),
        request=head("GET /docs/a HTTP/1.0"),
        body=b"a",
    ),
    "a response's trailers": relays(
        reply("200 OK", "Trailer: Error", CHUNKED, body=b"1\r\na\r\n0\r\nError: disk\r\n\r\n"),
        TRAILERS,
        ask("GET /docs/a", "Connection: TE", "TE: trailers"),
        trailers=[("error", "disk")],
        headers=[("trailer", "Error")],
        sent_headers=[("te", "trailers")],
    ),
    **{
        f"the lengths {lengths}": relays(
            reply("200 OK", *(f"Content-Length: {each}" for each in lengths), body=b"ok"),
            REPAIRED,
            body=b"ok",
            length="2",
            closes=True,
        )
        for lengths in (["2", "2"], ["2, 2"])
    },
    "a response with a length and chunks": relays(
        reply("200 OK", "Content-Length: 1", CHUNKED, body=b"2\r\nok\r\n0\r\n\r\n"),
        REPAIRED,
        body=b"ok",
        length=None,
    ),
    "two different lengths": fails(
        reply("200 OK", "Content-Length: 1", "Content-Length: 2", body=b"ok"), BAD_RESPONSE
    ),
    "a length that is no number": fails(reply("200 OK", "Content-Length: two"), BAD_RESPONSE),
    "a response in the coding gzip": fails(
        reply("200 OK", "Transfer-Encoding: gzip", body=ZIPPED), BAD_RESPONSE
    ),
    "more than the length": relays(OK + b"more", body=b"ok"),
    "less than the length": Exchange(GET, OK[:-1], {"is_cut": True, "runs": 1}, closes=True),
    "chunks without the last one": Exchange(
        GET, reply("200 OK", CHUNKED, body=b"1\r\na\r\n"), {"is_cut": True, "runs": 1}, closes=True
    ),
}

EXCHANGES = REQUEST_LINES | REQUEST_HEADERS | REQUEST_BODIES | RESPONSES
