"""The reader of requests, against h11 as an independent parser."""

import random

import h11
import pytest

from parti_gateway.http.refusals import RefusalError
from parti_gateway.limits import HEAD_BYTES_MAX, HEADERS_MAX
from tests.parti_gateway.http.sample_requests import POST, forwarded

SEEDS = range(3_000)
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
HEADERS = [
    b"Accept: */*",
    b"X-Empty:",
    b"X-Spaced: \t a b \t",
    b"Cookie: a=\xc3\xa4",
    b"Connection: keep-alive",
    b"Upgrade: h2c\r\nConnection: upgrade",
    b"Parti-Epoch: 9",
]
SPLICES = [
    *(bytes([each]) for each in b"\r\n \t:;,\x000f-+\x0b\x85"),
    b"\r\n",
    b"\r\n\r\n",
    b"\r\n ",
    b"0\r\n\r\n",
    b"Content-Length: 3\r\n",
    b"Transfer-Encoding: chunked\r\n",
    b"Transfer_Encoding: chunked\r\n",
    b"Connection: content-length\r\n",
    b"Host: b\r\n",
]


def by_h11(data: bytes) -> tuple[h11.Request | None, bytes, bytes]:
    """Return the first request, if it is complete, with its body and the bytes after it."""
    parser, head, body = h11.Connection(h11.SERVER), None, b""
    parser.receive_data(data)
    while not isinstance(event := parser.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            return None, body, b""
        if isinstance(event, h11.Data):
            body += event.data
        else:
            head = event
    return head, body, parser.trailing_data[0]


def valid_request(draw: random.Random) -> bytes:
    lines = [b"Host: a", *draw.sample(HEADERS, draw.randrange(4))]
    parts = [draw.choice([b"x", b"0\r\n\r\n", POST + b"\r\n"]) for _ in range(draw.randrange(4))]
    body = b"".join(parts)
    if draw.random() < 0.5:
        lines.append(draw.choice([b"Transfer-Encoding: chunked", b"transfer-encoding:Chunked"]))
        extension, trailer = draw.choice([b"", b";a=b"]), draw.choice([b"", b"X-Trailer: 1\r\n"])
        chunks = [b"%X%b\r\n%b\r\n" % (len(part), extension, part) for part in parts]
        body = b"".join(chunks) + b"0\r\n%b\r\n" % trailer
    elif body:
        lines.append(b"Content-Length: %03d" % len(body))
    draw.shuffle(lines)
    start = draw.choice([b"GET", b"POST", b"PATCH"]) + b" /docs/a%20?b=c HTTP/1.1"
    return b"\r\n".join([start, *lines, b"", body])


def cut(data: bytes, draw: random.Random) -> list[bytes]:
    ends = sorted(draw.sample(range(len(data)), draw.choice([0, 1, 5, len(data)])))
    return [data[start:end] for start, end in zip([0, *ends], [*ends, len(data)], strict=True)]


def essence(head: h11.Request, body: bytes) -> tuple:
    rewritten = (b"connection", b"upgrade", b"parti-", b"content-length", b"x-forwarded-for")
    kept = sorted(field for field in head.headers if not field[0].startswith(rewritten))
    return head.method, head.target, kept, body


@pytest.mark.slow
def test_valid_requests_keep_their_meaning_however_they_are_cut():
    for seed in SEEDS[::6]:
        draw = random.Random(seed)
        sent = [valid_request(draw) for _ in range(3)]
        results, _ = forwarded(cut(b"".join(sent), draw))
        assert len(results) == len(sent), f"seed {seed}"
        for original, result in zip(sent, results, strict=False):
            head, body, rest = by_h11(result)
            assert (essence(head, body), rest) == (essence(*by_h11(original)[:2]), b""), seed
            assert b"parti-" not in result.lower(), f"seed {seed}"


@pytest.mark.slow
def test_h11_finds_exactly_one_request_in_whatever_is_forwarded():
    accepted = 0
    for seed in SEEDS:
        draw = random.Random(seed)
        data = valid_request(draw)
        for _ in range(draw.randint(1, 2)):
            line_starts = [at + 1 for at, byte in enumerate(data) if byte == 10]
            at = draw.choice([draw.randrange(len(data)), draw.choice(line_starts)])
            data = data[:at] + draw.choice(SPLICES) + data[at + draw.choice([0, 0, 1, 2]) :]
        try:
            results, _ = forwarded(cut(data, draw))
        except RefusalError:
            continue
        for result in results:
            head, _, rest = by_h11(result)
            assert (head is not None, rest) == (True, b""), f"seed {seed}: {data!r}"
        if results:
            accepted += 1
            ours, theirs = by_h11(results[0]), by_h11(data.lstrip(b"\r\n"))
            assert (ours[0].target, ours[1]) == (theirs[0].target, theirs[1]), f"seed {seed}"
    assert accepted > len(SEEDS) // 20


@pytest.mark.parametrize(
    "data",
    [
        POST + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
        POST + b"Content-Length: 1\r\nContent-Length: 1\r\n\r\n",
        POST + b"Content-Length: +1\r\n\r\n",
        POST + b"Content-Length : 1\r\n\r\n",
        POST + b"Content_Length: 1\r\n\r\n",
        POST + b"Transfer-Encoding: gzip, chunked\r\n\r\n",
        POST + b"Transfer-Encoding: identity\r\n\r\n",
        POST + b"Connection: Content-Length\r\n\r\n",
        POST + b"Host: b\r\n\r\n",
        POST + b"X: a\r\n b\r\n\r\n",
        POST + b"X: a\nY: b\r\n\r\n",
        POST + b"X: a\rY: b\r\n\r\n",
        POST + b"Connection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        b"POST /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"GET /a HTTP/1.1\n\n",
        b"\nGET /a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /a HTTP/1.1\r\n\r\n",
        b"GET /a\r\n\r\n",
        b"GET  /a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /a#b HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /\xc3\xa4 HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET ftp://a/a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET HTTP://a#/a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"CONNECT /a HTTP/1.1\r\nHost: a\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\x16\x03\x01",
        CHUNKED + b"1\na\r\n",
        CHUNKED + b"1\r\nab\r\n",
        CHUNKED + b"1;a\nb\r\na\r\n",
        CHUNKED + b"0\r\nX: a\n\r\n",
        CHUNKED + b"0\r\nX : a\r\n\r\n",
        CHUNKED + b"0x1\r\na\r\n",
    ],
)
def test_an_ambiguous_request_gets_400(data):
    with pytest.raises(RefusalError) as refused:
        forwarded([data])
    assert refused.value.status == 400


@pytest.mark.parametrize(
    "data",
    [
        POST + b"X: " + b"x" * HEAD_BYTES_MAX + b"\r\n\r\n",
        POST + b"X: 1\r\n" * HEADERS_MAX + b"\r\n",
        CHUNKED + b"0\r\nX: " + b"x" * HEAD_BYTES_MAX,
        CHUNKED + b"0\r\n" + b"X: 1\r\n" * (HEAD_BYTES_MAX // 4) + b"\r\n",
    ],
    ids=["head", "headers", "trailer", "trailers"],
)
def test_an_oversized_request_gets_431(data):
    with pytest.raises(RefusalError) as refused:
        forwarded([data])
    assert refused.value.status == 431
