"""The limits of one connection, and the names under which reaching them is counted."""

from typing import Final

import msgspec

from parti_http2.frames import INITIAL_WINDOW_BYTES

TICK_MS: Final = 1_000

# The keys of a connection's `limits_reached`.
LIMIT_NAMES: Final = (
    "connections",  # counted by the driver
    "streams",
    "header_list_bytes",
    "header_block_bytes",
    "continuations",
    "resets",
    "pings",
    "unsent_bytes",
    "message_bytes",
    "arriving_bytes",
    "wide_streams",  # counted by the driver
    "stall",
    "silence",
)


class Limits(msgspec.Struct, frozen=True):
    """What a peer may do. Each comment names the consequence of exceeding the limit."""

    streams_max: int = 1_024  # RST_STREAM with REFUSED_STREAM
    header_list_bytes_max: int = 16 << 10  # decoded; HTTP 431 with RESOURCE_EXHAUSTED
    header_block_bytes_max: int = 1 << 20  # encoded; GOAWAY with ENHANCE_YOUR_CALM
    continuations_max: int = 128  # per header block; the same GOAWAY
    resets_per_tick_max: int = 10_000  # sent or provoked by the peer; the same GOAWAY
    # PING and SETTINGS frames; the same GOAWAY. DATA restarts the count, because gRPC clients send
    # a ping whenever data arrives, to estimate the bandwidth.
    pings_per_tick_max: int = 100
    unsent_bytes_max: int = 16 << 20  # frames that the peer provokes but does not read; the same
    message_bytes_max: int = 16 << 20  # also after decompression; RESOURCE_EXHAUSTED
    arriving_bytes_max: int = 32 << 20  # of incomplete large messages; further ones wait
    read_ahead_bytes: int = INITIAL_WINDOW_BYTES  # beyond an awaited message; the peer waits
    stall_ms: int = 10_000  # a stream without progress; RST_STREAM with CANCEL
    ping_after_ms: int = 5_000  # of silence
    silence_ms_max: int = 7_000  # GOAWAY with NO_ERROR
