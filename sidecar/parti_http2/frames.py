"""The constants and the byte layout of HTTP/2 frames."""

from typing import Final

from parti_http2.errors import FRAME_SIZE_ERROR, PROTOCOL_ERROR, ProtocolError

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_BYTES: Final = 9
PAYLOAD_BYTES_MAX: Final = 16_384  # the protocol's default, used in both directions
INITIAL_WINDOW_BYTES: Final = 65_535
U31_MAX: Final = 0x7FFF_FFFF  # the largest window and the largest stream id

DATA: Final = 0x0
HEADERS: Final = 0x1
PRIORITY: Final = 0x2
RST_STREAM: Final = 0x3
SETTINGS: Final = 0x4
PUSH_PROMISE: Final = 0x5
PING: Final = 0x6
GOAWAY: Final = 0x7
WINDOW_UPDATE: Final = 0x8
CONTINUATION: Final = 0x9

END_STREAM: Final = 0x1
ACK: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
HAS_PRIORITY: Final = 0x20

ENABLE_PUSH: Final = 0x2
MAX_CONCURRENT_STREAMS: Final = 0x3
INITIAL_WINDOW_SIZE: Final = 0x4
MAX_FRAME_SIZE: Final = 0x5
MAX_HEADER_LIST_SIZE: Final = 0x6


def frame_head(kind: int, flags: int, stream_id: int, length: int) -> bytes:
    """Return the nine bytes that precede a frame's payload."""
    return ((length << 16 | kind << 8 | flags) << 32 | stream_id).to_bytes(HEAD_BYTES, "big")


def u32(value: int) -> bytes:
    """Encode an unsigned 32-bit integer in network order."""
    return value.to_bytes(4, "big")


def u32_at(data: bytes, at: int) -> int:
    """Decode the unsigned 32-bit integer at this offset."""
    return data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]


def setting(identifier: int, value: int) -> bytes:
    """Encode one entry of a SETTINGS frame."""
    return identifier.to_bytes(2, "big") + u32(value)


def unpadded(flags: int, payload: bytes) -> bytes:
    """Return the payload of a DATA or HEADERS frame without padding. Raises ProtocolError."""
    if not flags & PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise ProtocolError(PROTOCOL_ERROR, "a frame's padding is longer than the frame")
    return payload[1 : len(payload) - payload[0]]


def check_shape(kind: int, stream_id: int, length: int) -> None:
    """Raise ProtocolError if a frame of this kind cannot have this stream id or length."""
    for_connection = kind in (SETTINGS, PING, GOAWAY)
    if kind <= CONTINUATION and kind != WINDOW_UPDATE and for_connection != (stream_id == 0):
        raise ProtocolError(
            PROTOCOL_ERROR, f"a frame of type {kind} is not allowed on stream {stream_id}"
        )
    if (
        length > PAYLOAD_BYTES_MAX
        or (kind in (RST_STREAM, WINDOW_UPDATE) and length != 4)
        or (kind == PRIORITY and length != 5)
        or (kind == SETTINGS and length % 6 != 0)
        or (kind == PING and length != 8)
        or (kind == GOAWAY and length < 8)
    ):
        raise ProtocolError(FRAME_SIZE_ERROR, f"a frame of type {kind} cannot have {length} bytes")
