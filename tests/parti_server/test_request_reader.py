"""The request reader accepts and refuses the same input as h11, except for ambiguous forms."""

import random
import re
from itertools import pairwise

import h11
import pytest
from h11 import _readers

from parti_server.http.request_reader import HEAD_BYTES_MAX, RequestReader

POST = b"POST /v1/send?key=a HTTP/1.1\r\nHost: x\r\n"
CHUNKS = POST + b"Transfer-Encoding: Chunked\r\n\r\n"
NEXT = b"GET /next HTTP/1.1\r\nHost: x\r\n\r\n"
ACCEPTED = {
    "plain": POST + b"Content-Length: 5\r\n\r\nhello",
    "empty lines first": b"\r\n\n" + NEXT,
    "padded length": POST + b"Content-Length:\t00000000000000000005\t\r\n\r\nhello",
    "bare LF": b"PUT / HTTP/1.1\nHost: x\nContent-Length: 1\n\n\n",
    "unknown method": b"brew / HTTP/1.1\r\nHost: x\r\n\r\n",
    "connect": b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
    "odd target": b'GET a{"b"}#|?? HTTP/1.1\r\nHost:\r\n\r\n',
    "later version": b"GET / HTTP/1.2\r\n\r\n",
    "earlier version": b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
    "odd values": POST + b"A: \x01\x7f\x85\xa0\r\nB:\r\nB: 2\r\n\r\n",
    "close": POST + b"Connection: TE, Close\r\nConnection: a\r\n\r\n",
    "close for a proxy": POST + b"Proxy-Connection: close\r\n\r\n",
    "upgrade": POST + b"Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 1\r\n\r\na",
    "chunks": CHUNKS + b'2 \r\nhe\r\nA;a b="\r\n0123456789\r\n00\r\n\n',
    "trailers": CHUNKS + b"0\r\nA: b\r\nHost: y\r\nHost: z\r\nContent-Length: 0\r\n\r\n",
}
AMBIGUOUS = {
    "folded": POST + b"A: b \r\n \tc\r\n\td\r\n \r\n\r\n",
    "folded length": POST + b"Content-Length:\r\n 5\r\n\r\nhello",
    "length twice": POST + b"Content-Length: 5\r\ncontent-length: 5\r\n\r\nhello",
    "list of lengths": POST + b"Content-Length: 5, 5\r\n\r\nhello",
    "length and chunks": POST + b"Content-Length: 9\nTransfer-Encoding: chunked\n\n0\r\n\r\n",
    "folded trailer": CHUNKS + b"0\r\nA: b\r\n c\r\n\r\n",
}
REFUSED = {
    "bare CR first": b"\r" + NEXT,
    "two spaces": b"GET  / HTTP/1.1\r\nHost: x\r\n\r\n",
    "no version": b"GET /\r\nHost: x\r\n\r\n",
    "folded first line": b"GET /\r\n HTTP/1.1\r\nHost: x\r\n\r\n",
    "raw UTF-8": "GET /é HTTP/1.1\r\nHost: x\r\n\r\n".encode(),
    "TLS": b"\x16\x03\x01",
    "bare CR": POST + b"A: b\rC: d\r\n\r\n",
    "two hosts": POST + b"Host: x\r\n\r\n",
    "space before colon": POST + b"Content-Length : 0\r\n\r\n",
    "different lengths": POST + b"Content-Length: 5, 05\r\n\r\nhello",
    "signed length": POST + b"Content-Length: +5\r\n\r\nhello",
    "long length": POST + b"Content-Length: " + b"0" * 21 + b"\r\n\r\n",
    "chunked twice": POST + b"Transfer-Encoding: chunked\r\n" * 2 + b"\r\n",
    "bare LF after a size": CHUNKS + b"1\na\r\n0\r\n\r\n",
    "bare LF after a chunk": CHUNKS + b"1\r\na\n0\r\n\r\n",
    "endless head": POST + b"A: " + b"b" * HEAD_BYTES_MAX,
    "endless size": CHUNKS + b"1;" + b"b" * HEAD_BYTES_MAX,
    "endless trailer": CHUNKS + b"0\r\nA: " + b"b" * HEAD_BYTES_MAX,
}
JOINED = ("connection", "content-length", "transfer-encoding")  # compared by their effect


def _seen(method: str, target: str, fields: dict[str, str], body: bytes) -> object:
    return method, target, {name: fields[name] for name in fields if name not in JOINED}, body


def ours(pieces: list[bytes]) -> list[object]:
    """Return the requests that the reader parses, followed by the connection's final state."""
    reader, seen = RequestReader("", 1 << 20), []
    for piece in pieces:
        reader.feed(piece)
    for each, more in reader.requests:
        seen.append(_seen(each.method, f"{each.path} {each.query}", dict(each.headers), each.body))
        if not more:
            return [*seen, "closed"]
    return [*seen, "refused" if reader.refusal else "open"]


def _h11_connection(raw: bytes) -> h11.Connection:
    """Feed h11 without leading empty lines, which it refuses and the reader skips."""
    connection = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
    if rest := re.sub(rb"\A(?:\r?\n)*(?:\r\Z)?", b"", raw):
        connection.receive_data(rest)
    return connection


def _refuse_ambiguous(lines: list[bytes]) -> None:
    """Raise h11's error for the header lines that h11 repairs."""
    lengths = [line for line in lines if line.lower().startswith(b"content-length:")]
    chunks = [line for line in lines if line.lower().startswith(b"transfer-encoding:")]
    is_folded = any(line.startswith((b" ", b"\t")) for line in lines)
    if is_folded or len(lengths + chunks) > 1 or any(b"," in line for line in lengths):
        raise h11.RemoteProtocolError("ambiguous")


@pytest.fixture(autouse=True)
def _strict_h11(monkeypatch: pytest.MonkeyPatch) -> None:
    def checked(lines):
        _refuse_ambiguous([bytes(line) for line in lines])
        return decode(lines)

    decode = _readers._decode_header_lines
    monkeypatch.setattr(_readers, "_decode_header_lines", checked)


def by_h11(raw: bytes) -> list[object]:
    connection = _h11_connection(raw)
    seen: list[object] = []
    try:
        while isinstance(head := connection.next_event(), h11.Request):
            body = b""
            while isinstance(part := connection.next_event(), h11.Data):
                body += part.data
            if part is h11.NEED_DATA:
                break
            path, _, query = head.target.decode().partition("?")
            fields = {name.decode(): value.decode("latin-1") for name, value in head.headers}
            seen.append(_seen(head.method.decode(), f"{path} {query}", fields, body))
            connection.send(h11.Response(status_code=404, headers=[("content-length", "0")]))
            connection.send(h11.EndOfMessage())
            if connection.our_state is not h11.DONE:
                return [*seen, "closed"]
            connection = _h11_connection(connection.trailing_data[0])
    except h11.RemoteProtocolError:
        return [*seen, "refused"]
    return [*seen, "open"]


@pytest.mark.parametrize("form", ACCEPTED)
def test_requests_that_h11_accepts_are_accepted_however_they_are_split(form: str) -> None:
    raw = NEXT + ACCEPTED[form] + NEXT
    expected = by_h11(raw)
    assert "refused" not in expected
    for cut in range(len(raw)):
        assert ours([raw[:cut], raw[cut:]]) == expected
    assert ours([bytes([byte]) for byte in raw]) == expected


@pytest.mark.parametrize("form", REFUSED)
def test_requests_that_h11_refuses_are_refused(form: str) -> None:
    assert ours([REFUSED[form]]) == by_h11(REFUSED[form]) == ["refused"]


@pytest.mark.parametrize("form", AMBIGUOUS)
def test_a_request_that_a_proxy_may_read_differently_is_refused(form: str) -> None:
    reader = RequestReader("", 1 << 20)
    reader.feed(AMBIGUOUS[form])
    assert (reader.refusal.status, len(reader.requests)) == (400, 0)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(4))
def test_mutated_requests_are_parsed_like_h11(seed: int) -> None:
    rng, forms = random.Random(seed), [*ACCEPTED.values(), *AMBIGUOUS.values()]
    lines = b"".join(forms).splitlines(keepends=True)
    for _ in range(2_000):
        raw = b"".join(rng.choices(forms, k=2))
        for _ in range(rng.randint(1, 3)):
            at, mark = rng.randrange(len(raw)), bytes([rng.choice(b"\r\n\t :;,0\0\v")])
            new = rng.choice((b"", mark, rng.randbytes(1), rng.choice(lines)))
            at = raw.find(b"\n", at) + 1 if len(new) > 1 else at
            raw = raw[:at] + new + raw[at + rng.randint(0, 1) :]
        cuts = [0, *sorted(rng.sample(range(len(raw)), 3)), len(raw)]
        assert ours([raw[start:end] for start, end in pairwise(cuts)]) == by_h11(raw), raw


@pytest.mark.parametrize(("version", "awaits"), [(b"1.1", True), (b"1.0", False)])
def test_only_http_1_1_clients_get_100_continue(version: bytes, *, awaits: bool) -> None:
    reader = RequestReader("", 1)
    reader.feed(POST.replace(b"1.1", version) + b"Expect: a, 100-Continue\nContent-Length: 1\n\n")
    assert reader.awaits_continue is awaits


@pytest.mark.parametrize("form", ["plain", "chunks"])
def test_a_body_that_comes_with_its_head_is_limited_too(form: str) -> None:
    reader = RequestReader("", 4)
    reader.feed(ACCEPTED[form])
    assert reader.refusal is not None
    assert (reader.refusal.status, len(reader.requests)) == (413, 0)


@pytest.mark.parametrize("key", ["café", "a b"])
def test_an_unencoded_key_in_the_url_is_refused_with_the_cause(key: str) -> None:
    reader = RequestReader("", 1)
    reader.feed(POST.replace(b"=a", f"={key}".encode()) + b"\r\n")
    assert reader.refusal is not None
    assert reader.refusal.status == 400
    assert b"percent-encode" in reader.refusal.body


@pytest.mark.parametrize(
    ("lines", "remedy"),
    [
        (b"A: b\r\n c\r\n", b"on one line"),
        (b"Content-Length: 0\r\nContent-Length: 0\r\n", b"one Content-Length"),
        (b"Content-Length: 0\r\nTransfer-Encoding: chunked\r\n", b"not both"),
    ],
)
def test_an_ambiguous_request_is_refused_with_the_remedy(lines: bytes, remedy: bytes) -> None:
    reader = RequestReader("", 1)
    reader.feed(POST + lines + b"\r\n")
    assert reader.refusal is not None
    assert remedy in reader.refusal.body


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ("http://localhost:1/v1/kv/a?b=c", ("localhost:1", "/v1/kv/a", "b=c")),
        ("HTTPS://[::1]", ("[::1]", "/", "")),
        ("http://127.0.0.1?a=/b", ("127.0.0.1", "/", "a=/b")),
        ("http://localhost:1@a/b", ("x", "http://localhost:1@a/b", "")),
    ],
)
def test_an_absolute_target_supplies_the_path_and_overrides_the_host(
    target: str, expected: tuple[str, str, str]
) -> None:
    reader = RequestReader("", 1)
    reader.feed(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    ((request, _),) = reader.requests
    assert (request.headers["host"], request.path, request.query) == expected
