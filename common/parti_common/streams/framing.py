"""The wire format of frames: length, kind, body. `stream.proto` specifies it.

The length is checked against a limit first, so that garbage is neither waited for nor buffered.
Frames that arrive whole, nearly all, are sliced out without buffering; the pieces of any other
are joined once it is complete.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from parti_common.streams.errors import BadFrameError, FrameTooLargeError

HEADER_BYTES: Final = 5
_pack_header: Final = struct.Struct(">IB").pack
_PIECE_BYTES_MIN: Final = 1 << 10  # smaller pieces are merged, which bounds their overhead


class FrameKind(IntEnum):
    """The type of a frame."""

    HELLO = 1
    ACCEPTED = 2
    DATA = 3
    END = 4
    PING = 5
    PONG = 6
    DONE = 7


_KINDS: Final = {int(kind): kind for kind in FrameKind}


def frame_header(kind: FrameKind, body: bytes) -> bytes:
    """Return the bytes that precede a frame's body."""
    return _pack_header(len(body), kind)


def framed(kind: FrameKind, body: bytes = b"") -> bytes:
    """Return the encoded frame."""
    return frame_header(kind, body) + body


class FrameSplitter:
    """Splits a byte stream into frames. `bytes_max` limits a frame's body and may be changed."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._rest = b""  # an incomplete header
        # The frame whose body is incomplete:
        self._kind = FrameKind.DATA
        self._pieces: list[bytes] = []
        self._missing_bytes = 0

    def feed(self, data: bytes) -> Iterator[tuple[FrameKind, bytes]]:
        """Yield the frames that `data` completes. Exhaust the iterator before feeding more.

        Raises FrameTooLargeError and BadFrameError.
        """
        if self._rest:
            data, self._rest = self._rest + data, b""
        at, end = 0, len(data)
        if self._missing_bytes:
            at = min(self._missing_bytes, end)
            self._add_piece(data if at == end else data[:at])
            if self._missing_bytes:
                return
            body, self._pieces = b"".join(self._pieces), []
            yield self._kind, body
        while end - at >= HEADER_BYTES:
            size_bytes, kind = self._header(data, at)
            body_at = at + HEADER_BYTES
            at = body_at + size_bytes
            if at > end:
                self._kind, self._pieces, self._missing_bytes = kind, [data[body_at:]], at - end
                return
            yield kind, data[body_at:at]
        if at < end:
            self._rest = data[at:]

    def _add_piece(self, piece: bytes) -> None:
        self._missing_bytes -= len(piece)
        if len(self._pieces[-1]) < _PIECE_BYTES_MIN:
            self._pieces[-1] += piece
        else:
            self._pieces.append(piece)

    def _header(self, data: bytes, at: int) -> tuple[int, FrameKind]:
        size_bytes = data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]
        number = data[at + 4]
        if size_bytes > self.bytes_max:
            raise FrameTooLargeError(size_bytes, self.bytes_max)
        kind = _KINDS.get(number)
        if kind is None:
            raise BadFrameError(f"unknown frame kind {number}")
        return size_bytes, kind
