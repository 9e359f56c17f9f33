"""Each limit ends a stream or a connection with the specified code, and is counted."""

import gzip
import zlib

import hpack
import pytest

from parti_http2 import errors, statuses
from parti_http2 import frames as f
from parti_http2.errors import StatusError
from parti_http2.hpack import Decoder
from parti_http2.messages import prefixed
from tests.parti_http2.echo import OPENING, Echo, data, frame, request

PING = frame(f.PING, 0, 0, bytes(8))
CLOSED_WINDOWS = frame(f.SETTINGS, 0, 0, f.setting(f.INITIAL_WINDOW_SIZE, 0))


def opened(**limits):
    echo = Echo(**limits)
    echo.exchange(OPENING)
    echo.tick()
    return echo


def goaways(found):
    return [(f.u32_at(p, 0), f.u32_at(p, 4)) for kind, _, _, p in found if kind == f.GOAWAY]


def by_stream(found, wanted):
    return {stream_id: f.u32_at(p, 0) for kind, _, stream_id, p in found if kind == wanted}


def announce(stream_id, size_bytes):
    return request(stream_id) + data(stream_id, b"\0" + f.u32(size_bytes))


def cancelled(stream_id):
    return request(stream_id) + frame(f.RST_STREAM, 0, stream_id, f.u32(errors.CANCEL))


@pytest.mark.parametrize(
    ("name", "limits", "allowed", "excess"),
    [
        ("pings", {"pings_per_tick_max": 3}, PING * 3, PING),
        ("pings", {"pings_per_tick_max": 3}, PING * 3, frame(f.SETTINGS)),
        ("resets", {"resets_per_tick_max": 2}, cancelled(1) + cancelled(3), cancelled(5)),
        ("resets", {"resets_per_tick_max": 1}, cancelled(1), request(3, (b"Upper", b""))),
        ("unsent_bytes", {"unsent_bytes_max": 60}, PING * 3, PING * 4),
        (
            "continuations",
            {"continuations_max": 2},
            request(1, flags=0) + frame(f.CONTINUATION, 0, 1) * 2,
            frame(f.CONTINUATION, 0, 1),
        ),
        (
            "header_block_bytes",
            {"header_block_bytes_max": 500},
            frame(f.HEADERS, 0, 1, bytes(500)),
            frame(f.CONTINUATION, 0, 1, b"\0"),
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_flood_ends_the_connection_with_enhance_your_calm(name, limits, allowed, excess):
    echo = opened(**limits)
    assert not goaways(echo.frames(allowed))
    assert [code for _, code in goaways(echo.frames(excess))] == [errors.ENHANCE_YOUR_CALM]
    assert echo.connection.finished()
    assert echo.reached == {name: 1}


def test_pings_after_data_and_resets_in_later_ticks_are_no_flood():
    echo = opened(pings_per_tick_max=1, resets_per_tick_max=1)
    echo.exchange(request(1))
    for _ in range(3):
        echo.exchange(data(1, b"\0") + PING)
    for _ in range(3):
        echo.connection.send_data(echo.connection.streams[1], b"x")
        echo.exchange(PING)
    for stream_id in (3, 5, 7):
        echo.tick()
        echo.exchange(cancelled(stream_id) + PING)
    assert not echo.connection.closed


def test_a_stream_beyond_the_limit_is_refused_and_its_data_ignored():
    echo = opened(streams_max=1)
    found = echo.frames(request(1) + request(3) + data(3, b"late"))
    assert by_stream(found, f.RST_STREAM) == {3: errors.REFUSED_STREAM}
    assert (echo.reached, list(echo.connection.streams)) == ({"streams": 1}, [1])


def test_oversized_metadata_gets_431_and_the_connection_continues():
    echo = opened(header_list_bytes_max=500)
    found = echo.frames(request(1, (b"x", b"y" * 300)) + request(3))
    fields = dict(hpack.Decoder().decode(found[0][3]))
    assert (fields[":status"], fields["grpc-status"]) == ("431", "8")
    assert (echo.reached, list(echo.inboxes)) == ({"header_list_bytes": 1}, [3])


def test_data_beyond_the_window_resets_the_stream():
    found = opened().frames(request(1) + data(1, bytes(16_384)) * 4)
    assert by_stream(found, f.RST_STREAM) == {1: errors.FLOW_CONTROL_ERROR}


def test_large_messages_wait_in_order_for_the_byte_budget():
    echo = opened(arriving_bytes_max=250_000)
    found = echo.frames(announce(1, 300_000) + announce(3, 200_000) + announce(5, 100_000))
    assert list(by_stream(found, f.WINDOW_UPDATE)) == [1]  # one message always fits
    assert echo.reached == {"arriving_bytes": 2}
    echo.exchange(request(7) + data(7, prefixed(b"small"), f.END_STREAM))
    assert echo.statuses == {7: statuses.OK}
    found = echo.tick(11)  # only the admitted stream has stalled
    assert by_stream(found, f.RST_STREAM) == {1: errors.CANCEL}
    assert list(by_stream(found, f.WINDOW_UPDATE)) == [3]


@pytest.mark.parametrize(
    ("begin", "progress"),
    [
        (announce(1, 9), data(1, b"x")),
        (
            CLOSED_WINDOWS + request(1) + data(1, prefixed(b"unread"), f.END_STREAM),
            frame(f.WINDOW_UPDATE, 0, 1, f.u32(1)),
        ),
    ],
    ids=["incomplete message", "unread reply"],
)
def test_a_stream_is_reset_after_ten_seconds_without_progress(begin, progress):
    echo = opened()
    echo.exchange(begin + request(3))  # an idle stream has not stalled
    assert not by_stream(echo.tick(10) + echo.frames(progress) + echo.tick(10), f.RST_STREAM)
    assert by_stream(echo.tick(), f.RST_STREAM) == {1: errors.CANCEL}
    assert echo.reached == {"stall": 1}


def test_a_stream_that_allows_a_slow_reader_is_not_reset():
    echo = opened()
    echo.exchange(CLOSED_WINDOWS + request(1) + data(1, prefixed(b"unread")))
    echo.connection.streams[1].slow_reader_allowed = True
    assert not by_stream(echo.tick(30), f.RST_STREAM)


def test_a_silent_peer_is_pinged_after_five_seconds_and_dropped_after_seven():
    echo = opened()
    sent = []
    for _ in range(8):  # the first tick ends the second in which the peer was heard
        echo.connection.tick()
        sent.append(echo.connection.data_to_send()[3:4])
    assert sent == [b""] * 5 + [bytes([f.PING]), b"", bytes([f.GOAWAY])]
    assert echo.reached == {"silence": 1}


def test_shutdown_serves_requests_that_were_on_their_way():
    echo = opened()
    echo.connection.shut_down()
    found = echo.frames(request(1))
    assert goaways(found) == [(f.U31_MAX, errors.NO_ERROR)]
    (ping,) = (payload for kind, _, _, payload in found if kind == f.PING)
    found = echo.frames(frame(f.PING, f.ACK, 0, ping) + request(3))
    assert goaways(found) == [(1, errors.NO_ERROR)]
    assert by_stream(found, f.RST_STREAM) == {3: errors.REFUSED_STREAM}
    assert not echo.connection.finished()
    echo.exchange(data(1, prefixed(b"x"), f.END_STREAM))
    assert (echo.statuses, echo.connection.finished()) == ({1: statuses.OK}, True)


def compressed(payload):
    return b"\1" + f.u32(len(payload)) + payload


@pytest.mark.parametrize(
    ("encoding", "body", "status"),
    [
        (b"", prefixed(bytes(100)), statuses.OK),
        (b"gzip", compressed(gzip.compress(bytes(100), mtime=0)), statuses.OK),
        (b"deflate", compressed(zlib.compress(bytes(100))), statuses.OK),
        (b"", prefixed(bytes(101)), statuses.RESOURCE_EXHAUSTED),
        (b"deflate", compressed(zlib.compress(bytes(101))), statuses.RESOURCE_EXHAUSTED),
        (b"deflate", compressed(zlib.compress(bytes(100))[:-1]), statuses.INTERNAL),
        (b"deflate", compressed(zlib.compress(bytes(100)) + b"x"), statuses.INTERNAL),
        (b"gzip", compressed(b"not gzip"), statuses.INTERNAL),
        (b"", compressed(b"x"), statuses.INTERNAL),
        (b"snappy", compressed(b"x"), statuses.UNIMPLEMENTED),
        (b"", prefixed(b"cut")[:-1], statuses.INTERNAL),
    ],
    ids=lambda _: "",
)
def test_a_bad_message_ends_only_its_call(encoding, body, status):
    echo = opened(message_bytes_max=100)
    output = echo.exchange(request(1, (b"grpc-encoding", encoding)) + data(1, body, f.END_STREAM))
    assert (echo.statuses, echo.connection.closed) == ({1: status}, False)
    assert (prefixed(bytes(100)) in output) == (status == statuses.OK)
    assert echo.reached["message_bytes"] == (status == statuses.RESOURCE_EXHAUSTED)


def test_timeouts_are_parsed_in_every_unit():
    values = [b"1H", b"60M", b"3600S", b"3600000m", b"3600000000u"]
    assert {statuses.timeout_ns(value) for value in values} == {3_600 * 10**9}
    assert statuses.timeout_ns(b"7n") == 7
    for value in (b"S", b"5", b"5s", b"-5S", b"1.5S", b"9" * 5_000 + b"S"):
        with pytest.raises(StatusError, match="grpc-timeout"):
            statuses.timeout_ns(value)


def test_a_string_beyond_the_limits_is_not_decoded_and_empties_the_table():
    """Decoding a megabyte would block the process. These bytes are not valid Huffman code."""
    decoder = Decoder()
    assert decoder.decode(b"\x40\x01a\x01b", 100)
    huge = b"\x40\x01a\xff\x81\xff\x07" + b"\xff" * (1 << 17)
    assert decoder.decode(huge, 100) is None
    with pytest.raises(errors.ProtocolError, match="no index 62"):
        decoder.decode(b"\xbe", 100)
