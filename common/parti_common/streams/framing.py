"""The wire format of frames: length, kind, body. `stream.proto` specifies it.

The length is checked against a limit first, so that garbage is neither waited for nor buffered.
Frames that arrive whole, nearly all, are sliced out without buffering; a partial frame is parsed
again only once it is complete.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum

from parti_common.streams.errors import BadFrameError, FrameTooLargeError

_HEADER = struct.Struct(">IB")
HEADER_BYTES = _HEADER.size


class FrameKind(IntEnum):
    """The type of a frame."""

    HELLO = 1
    ACCEPTED = 2
    DATA = 3
    END = 4
    PING = 5
    PONG = 6
    DONE = 7


_KINDS = {int(kind): kind for kind in FrameKind}


def framed(kind: FrameKind, body: bytes = b"") -> bytes:
    """Return the encoded frame."""
    return _HEADER.pack(len(body), kind) + body


class FrameSplitter:
    """Splits a byte stream into frames. `bytes_max` limits a frame's body and may be changed."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._rest = bytearray()
        self._wanted_bytes = 0  # do not parse `_rest` again until it has this length

    def feed(self, data: bytes) -> Iterator[tuple[FrameKind, bytes]]:
        """Yield the frames that `data` completes. Exhaust the iterator before feeding more.

        Raises FrameTooLargeError and BadFrameError.
        """
        if self._rest:
            self._rest += data
            if len(self._rest) < self._wanted_bytes:
                return
            data = bytes(self._rest)
            self._rest.clear()
        at, end = 0, len(data)
        self._wanted_bytes = HEADER_BYTES
        while end - at >= HEADER_BYTES:
            size_bytes, kind = self._header(data, at)
            body_at = at + HEADER_BYTES
            if end - body_at < size_bytes:
                self._wanted_bytes = HEADER_BYTES + size_bytes
                break
            at = body_at + size_bytes
            yield kind, data[body_at:at]
        if at < end:
            self._rest += memoryview(data)[at:]

    def _header(self, data: bytes, at: int) -> tuple[int, FrameKind]:
        size_bytes, number = _HEADER.unpack_from(data, at)
        if size_bytes > self.bytes_max:
            raise FrameTooLargeError(size_bytes, self.bytes_max)
        kind = _KINDS.get(number)
        if kind is None:
            raise BadFrameError(f"unknown frame kind {number}")
        return size_bytes, kind
