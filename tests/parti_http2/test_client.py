"""The client's role: against the `h2` library, against this server, and against bad servers."""

import random

import h2.config
import h2.connection
import h2.events
import h2.settings
import pytest

from parti_http2 import errors, frames, statuses
from parti_http2.client import ClientConnection
from parti_http2.errors import StatusError
from parti_http2.hpack import Field
from parti_http2.limits import Limits
from parti_http2.messages import prefixed
from tests.parti_http2.caller import RESET, RESPONSE, Caller, headers
from tests.parti_http2.echo import Echo, data, frame

SIZES = [0, 1, 300, 65_530, 65_536, 100_000]
OK = (b"grpc-status", b"0")


def opened(**limits):
    """Return a client whose stream 1 is open in both directions."""
    caller = Caller(**limits)
    caller.call(end=False)
    caller.exchange(frame(frames.SETTINGS))
    return caller


@pytest.mark.parametrize(
    ("stream_window", "size", "granted", "can_send"),
    [
        (1 << 20, 65_534, 0, True),
        (1 << 20, 65_535, 0, False),
        (1 << 20, 70_000, 4_465, False),  # the waiting data needs all that is granted
        (1 << 20, 70_000, 4_466, True),
        (66_000, 70_000, 465, False),
        (66_000, 70_000, 466, True),  # the rest waits for its stream's window
        (100, 70_000, 0, True),
    ],
)
def test_a_connection_can_send_if_waiting_data_leaves_some_window(
    stream_window, size, granted, can_send
):
    connection = ClientConnection(Limits(), {})
    settings = frames.setting(frames.INITIAL_WINDOW_SIZE, stream_window)
    connection.receive(frame(frames.SETTINGS, 0, 0, settings))
    connection.send_data(connection.open_stream(b""), bytes(size))
    if granted:
        connection.receive(frame(frames.WINDOW_UPDATE, 0, 0, frames.u32(granted)))
    assert connection.can_send() == can_send


def start_calls(rng, caller):
    sent = [[rng.randbytes(size) for size in rng.choices(SIZES, k=3)] for _ in range(4)]
    return {caller.call(*messages).id: messages for messages in sent}


@pytest.mark.parametrize("seed", range(6))
def test_an_h2_server_echoes_interleaved_messages_under_any_window(seed):
    """The h2 library raises if the client violates flow control or a stream's state."""
    rng, caller = random.Random(seed), Caller(read_ahead_bytes=[65_535, 1 << 20][seed % 2])
    server = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
    server.initiate_connection()
    window = rng.choice([2_000, 65_535, 1 << 20])
    server.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window})
    server.receive_data(caller.exchange(server.data_to_send()))
    sent, unsent, ended = start_calls(rng, caller), {}, set()
    for _ in range(5_000):
        for event in server.receive_data(caller.exchange(server.data_to_send())):
            if isinstance(event, h2.events.RequestReceived):
                server.send_headers(event.stream_id, RESPONSE)
                unsent[event.stream_id] = b""
            elif isinstance(event, h2.events.DataReceived):
                unsent[event.stream_id] += event.data
                server.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.StreamEnded):
                ended.add(event.stream_id)
        for stream_id, rest in list(unsent.items()):
            room = min(server.local_flow_control_window(stream_id), rng.randint(1, 16_384))
            if rest and room:
                server.send_data(stream_id, rest[:room])
                unsent[stream_id] = rest[room:]
            elif not rest and stream_id in ended:
                server.send_headers(stream_id, [OK], end_stream=True)
                del unsent[stream_id]
        if len(caller.outcomes) == len(sent):
            break
    assert caller.outcomes == dict.fromkeys(sent, (statuses.OK, ""))
    assert caller.messages == sent
    assert not caller.connection.streams


def test_calls_continue_through_the_servers_shutdown_but_no_new_one_starts():
    caller, echo = Caller(), Echo()
    sent = start_calls(random.Random(0), caller)
    answer = echo.exchange(caller.exchange())
    echo.connection.shut_down()
    while output := caller.exchange(answer):
        answer = echo.exchange(output)
    assert caller.messages == sent
    assert echo.connection.finished()
    assert caller.call() is None


def test_a_goaway_aborts_only_the_streams_that_were_not_processed():
    caller = opened()
    caller.call()
    caller.exchange(frame(frames.GOAWAY, 0, 0, frames.u32(1) + frames.u32(errors.NO_ERROR)))
    assert (caller.outcomes, list(caller.connection.streams)) == ({3: RESET}, [1])


@pytest.mark.parametrize(
    ("received", "status", "text"),
    [
        (headers(1, *RESPONSE, (b"grpc-status", b"5"), end=True), 5, ""),
        (headers(1, *RESPONSE, OK, (b"grpc-message", b"%C3%A4%ff"), end=True), 0, "ä\ufffd"),
        (headers(1, (b":status", b"100")) + headers(1, *RESPONSE, OK, end=True), 0, ""),
        (headers(1, *RESPONSE, (b"grpc-status", b"17"), end=True), statuses.UNKNOWN, ""),
        (headers(1, (b":status", b"503"), end=True), statuses.UNAVAILABLE, "503"),
        (headers(1, *RESPONSE) + data(1, b"", frames.END_STREAM), statuses.UNKNOWN, "grpc-status"),
    ],
)
def test_a_response_ends_its_stream_with_a_status(received, status, text):
    caller = opened()
    assert caller.frames(received) == [(frames.RST_STREAM, 0, 1, frames.u32(errors.NO_ERROR))]
    assert caller.outcomes[1][0] == status
    assert text in caller.outcomes[1][1]


@pytest.mark.parametrize(
    "received",
    [
        data(1, prefixed(b"before the head")),
        headers(1, RESPONSE[1]),
        headers(1, (b":status", b"2000")),
        headers(1, *RESPONSE, (b":path", b"/")),
        headers(1, (b":status", b"100"), end=True),
        headers(1, *RESPONSE) + headers(1, OK),
        headers(1, *RESPONSE) + headers(1, RESPONSE[0], OK, end=True),
        headers(1, *RESPONSE, (b"long", b"x" * 600)),
    ],
)
def test_a_malformed_response_resets_only_its_stream(received):
    caller = opened(header_list_bytes_max=500)
    assert [each[0] for each in caller.frames(received)] == [frames.RST_STREAM]
    assert (caller.outcomes, caller.messages, caller.connection.closed) == ({1: RESET}, {}, False)


@pytest.mark.parametrize(
    "received",
    [headers(2, *RESPONSE), headers(3, *RESPONSE), frame(frames.PUSH_PROMISE, 4, 1, bytes(4))],
)
def test_a_stream_that_the_server_opens_ends_the_connection(received):
    caller = opened()
    [(kind, _, _, payload)] = caller.frames(received)
    assert (kind, frames.u32_at(payload, 4)) == (frames.GOAWAY, errors.PROTOCOL_ERROR)


def test_only_the_answer_to_a_sent_ping_counts():
    caller = opened()
    assert (caller.connection.ping(), caller.connection.ping()) == (1, 2)
    first, second = (payload for *_, payload in caller.frames())
    for payload, answered in ((bytes(8), 0), (first, 1), (second[:4] + frames.u32(9), 2)):
        caller.exchange(frame(frames.PING, frames.ACK, 0, payload))
        assert caller.connection.answered_ping == answered


def test_a_socket_that_drains_slowly_is_neither_silent_nor_stalled():
    caller = Caller()
    caller.call(bytes(1 << 20))
    window = frames.setting(frames.INITIAL_WINDOW_SIZE, 1 << 30)
    caller.connection.receive(frame(frames.SETTINGS, 0, 0, window))
    for _ in range(30):
        caller.connection.tick(draining=True)
    assert not caller.reached
    for _ in range(7):
        caller.connection.tick()
    assert caller.reached == {"silence": 1}


def test_binary_metadata_is_read_with_and_without_padding():
    for value in (b"/w", b"/w=="):
        assert statuses.binary_value([Field(b"a-bin", value)], b"a-bin") == b"\xff"
    with pytest.raises(StatusError, match="a-bin"):
        statuses.binary_value([Field(b"a-bin", b"/w!")], b"a-bin")
