"""The reader of responses, however the bytes are cut, and when a connection may be used again."""

import pytest

from parti_gateway.http.fields import MalformedError
from parti_gateway.http.responses import FOR_HEAD, FOR_HTTP10, ResponseReader
from parti_gateway.limits import RESPONSE_HEAD_BYTES_MAX
from tests.parti_gateway.exchanges import CHUNKED, OK, RESPONSES, reply

SHORT = {name: each.answer for name, each in RESPONSES.items() if 0 < len(each.answer) < 1_000}


def outcome(pieces: list[bytes]) -> tuple | str:
    reader, body = ResponseReader(0), b""
    try:
        for piece in pieces:
            body += b"" if reader.is_complete else reader.feed(piece)
    except MalformedError:
        return "invalid"
    if b"chunked" in reader.head:  # each piece has become a chunk
        again = ResponseReader(FOR_HTTP10)
        body = again.feed(reader.head + body), body.rpartition(b"\r\n0\r\n")[2] * reader.is_complete
    return reader.interim, reader.head, body, reader.is_complete


@pytest.mark.parametrize("name", SHORT)
def test_a_response_is_the_same_when_it_arrives_byte_by_byte(name):
    data = SHORT[name]
    assert outcome([bytes([each]) for each in data]) == outcome([data])


@pytest.mark.parametrize(
    ("flags", "data", "is_reusable"),
    [
        (0, OK, True),
        (0, OK + b"more", False),
        (0, reply("200 OK", CHUNKED, body=b"0\r\n\r\n"), True),
        (0, reply("200 OK", CHUNKED, body=b"0\r\n\r\nmore"), False),
        (0, reply("200 OK", CHUNKED, "Content-Length: 5", body=b"0\r\n\r\n"), False),
        (0, reply("200 OK", "Content-Length: 0", "connection: a, Close"), False),
        (0, OK.replace(b"1.1", b"1.0"), False),
        (0, b"HTTP/1.0 204 None\r\nConnection: keep-alive\r\n\r\n", True),
        (0, reply("304 Same", "Content-Length: 2"), True),
        (0, reply("204 None", "Content-Length: 2"), False),
        (FOR_HEAD, reply("200 OK", "Content-Length: 2"), False),
    ],
)
def test_a_connection_is_reused_only_if_no_byte_of_the_response_can_follow(
    flags, data, is_reusable
):
    reader = ResponseReader(flags)
    reader.feed(data)
    assert (reader.is_complete, reader.stays_open) == (True, is_reusable)


def test_the_limit_applies_to_each_head_and_not_to_all_interim_responses():
    reader = ResponseReader(0)
    assert reader.feed(reply("102 Busy", "X: " + "x" * 1_000) * 100 + OK) == b"ok"
    with pytest.raises(MalformedError, match=str(RESPONSE_HEAD_BYTES_MAX)):
        ResponseReader(0).feed(reply("200 OK", "X: " + "x" * RESPONSE_HEAD_BYTES_MAX))
