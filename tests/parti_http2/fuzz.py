"""Coverage-guided fuzzing of both roles: `make fuzz`. A failing input is saved in the folder."""

import gzip
import importlib
import sys
from pathlib import Path

# Small limits, so that short inputs reach them.
LIMITS = {
    "streams_max": 4,
    "header_list_bytes_max": 600,
    "header_block_bytes_max": 400,
    "continuations_max": 3,
    "resets_per_tick_max": 4,
    "pings_per_tick_max": 4,
    "message_bytes_max": 200_000,
    "arriving_bytes_max": 150_000,
    "stall_ms": 1_000,
}
TICK, SHUT_DOWN, CALL = b"<tick>", b"<stop>", b"<call>"


def seeds():
    """Return valid conversations that use every kind of frame."""
    import hpack  # noqa: PLC0415

    from parti_http2 import frames as f  # noqa: PLC0415  # after atheris has hooked imports
    from parti_http2.messages import prefixed  # noqa: PLC0415
    from tests.parti_http2.echo import REQUEST, data, frame, request  # noqa: PLC0415

    block = hpack.Encoder().encode([*REQUEST, (b"grpc-timeout", b"5S"), (b"content-length", b"6")])
    packed, large = gzip.compress(b"a" * 99, mtime=0), b"\0" + f.u32(100_000)
    return [
        frame(f.HEADERS, 0, 1, block[:9])
        + frame(f.CONTINUATION, f.END_HEADERS, 1, block[9:])
        + data(1, b"\x01" + prefixed(b"a") + b"\0", f.END_STREAM | f.PADDED),
        request(1, (b"grpc-encoding", b"gzip")) + data(1, b"\1" + f.u32(len(packed)) + packed),
        request(1) + data(1, large) + request(3) + data(3, large) + TICK + TICK + TICK,
        frame(f.SETTINGS, 0, 0, f.setting(f.INITIAL_WINDOW_SIZE, 2))
        + request(1)
        + data(1, prefixed(b"abc"))
        + TICK
        + frame(f.WINDOW_UPDATE, 0, 1, f.u32(3))
        + frame(f.PRIORITY, 0, 1, bytes(5))
        + frame(f.RST_STREAM, 0, 1, f.u32(8)),
        request(1) + SHUT_DOWN + frame(f.PING, f.ACK, 0, b"shutdown") + request(3),
        frame(f.PING, 0, 0, bytes(8)) + frame(f.GOAWAY, 0, 0, bytes(8)),
    ]


def responses():
    """Return valid output of a server whose client has opened streams 1 and 3."""
    from parti_http2 import frames as f  # noqa: PLC0415
    from parti_http2.messages import prefixed  # noqa: PLC0415
    from tests.parti_http2.caller import RESPONSE, headers  # noqa: PLC0415
    from tests.parti_http2.echo import data, frame  # noqa: PLC0415

    head, large = headers(1, *RESPONSE, (b"a-bin", b"/w")), b"\0" + f.u32(100_000)
    status = (b"grpc-status", b"14"), (b"grpc-message", b"a%20b")
    return [
        head + data(1, prefixed(b"a")) + headers(1, *status, end=True) + headers(1, *status),
        headers(3, (b":status", b"100")) + headers(3, *RESPONSE, *status, end=True) + CALL,
        head + headers(3, *RESPONSE) + data(1, large) + data(3, large) + TICK + TICK + TICK,
        headers(1, (b":status", b"503")) + data(1, b"", f.END_STREAM),
        frame(f.GOAWAY, 0, 0, f.u32(1) + f.u32(0)) + CALL + frame(f.RST_STREAM, 0, 1, f.u32(0)),
        frame(f.WINDOW_UPDATE, 0, 0, f.u32(9_000))
        + frame(f.WINDOW_UPDATE, 0, 3, f.u32(9_000))
        + frame(f.PING, f.ACK, 0, b"ping" + f.u32(1)),
    ]


def converse(conversation):
    """Feed the same bytes to both roles."""
    as_server(conversation)
    as_client(conversation)


def as_client(conversation):
    """Feed bytes to a client, which must not raise, and must end every call exactly once."""
    from parti_http2.frames import SETTINGS  # noqa: PLC0415
    from tests.parti_http2.caller import Caller  # noqa: PLC0415
    from tests.parti_http2.echo import frame  # noqa: PLC0415

    caller = Caller(**LIMITS)
    caller.call(b"a", end=False)
    caller.call(bytes(66_000))  # a part waits for a window
    caller.connection.ping()
    caller.frames(frame(SETTINGS))
    for between_ticks in conversation.split(TICK):
        for index, part in enumerate(between_ticks.split(CALL)):
            if index:
                caller.call(b"b")
            caller.frames(part[: len(part) // 2])
            caller.frames(part[len(part) // 2 :])
        caller.connection.tick()
    caller.connection.close(0, "")
    caller.frames()
    assert (caller.inboxes, caller.budget.reserved_bytes) == ({}, 0)


def as_server(conversation):
    """Feed bytes to a server, which must not raise, send broken frames or leak a reservation."""
    from tests.parti_http2.echo import OPENING, Echo  # noqa: PLC0415

    echo = Echo(**LIMITS)
    echo.exchange(OPENING)
    for between_ticks in conversation.split(TICK):
        for index, part in enumerate(between_ticks.split(SHUT_DOWN)):
            if index:
                echo.connection.shut_down()
            echo.frames(part[: len(part) // 2])
            echo.frames(part[len(part) // 2 :])
            assert len(echo.connection.streams) <= LIMITS["streams_max"]
        echo.connection.tick()
    echo.connection.close(0, "")
    echo.frames()
    assert (echo.inboxes, echo.budget.reserved_bytes) == ({}, 0)


def main():
    import atheris  # noqa: PLC0415  # installed only by `make fuzz`

    with atheris.instrument_imports(include=["parti_http2"]):
        importlib.import_module("tests.parti_http2.caller")
    folder, seconds = Path(sys.argv[1]), sys.argv[2]
    corpus = folder / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(seeds() + responses()):
        (corpus / f"seed-{number}").write_bytes(seed)
    options = [f"-max_total_time={seconds}", f"-artifact_prefix={folder}/", "-timeout=20"]
    atheris.Setup([sys.argv[0], str(corpus), *options], converse)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
