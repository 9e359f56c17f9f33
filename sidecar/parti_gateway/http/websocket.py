"""Tracks the frame boundaries of a WebSocket, so that a Close frame can be put between two."""

from typing import Final

CLOSE_1012: Final = b"\x88\x02\x03\xf4"  # "service restart": the client should connect again
_CLOSE_OPCODE: Final = 8
_LENGTH_BYTES: Final = {126: 2, 127: 8}
_HEADER_BYTES_MAX: Final = 10  # without the mask


class ServerFrames:
    """Passes on the frames from a server, until `close` replaces the later ones by Close 1012."""

    __slots__ = ("_header", "_remaining", "is_closed", "is_closing")

    def __init__(self) -> None:
        self.is_closing = False
        self.is_closed = False  # a Close frame has begun, from the server or from `close`
        self._header = b""  # the start of a frame header that is still incomplete
        self._remaining = 0  # bytes of the current frame after its header

    def close(self) -> bytes:
        """Return Close 1012 if no frame is in progress; otherwise `feed` adds it after that one."""
        self.is_closing = True
        return self.feed(b"")

    def feed(self, data: bytes) -> bytes:
        """Return the bytes that the client gets for `data`."""
        at, size = self._remaining, len(data)
        while at < size and (self._header or not self.is_closing):
            at = self._skip_frame(data, at)
        self._remaining = max(at - size, 0)
        if not self.is_closing or self._remaining or self._header:
            return data
        ending, self.is_closed = b"" if self.is_closed else CLOSE_1012, True
        return data[:at] + ending

    def _skip_frame(self, data: bytes, at: int) -> int:
        """Return the offset at which the frame ends whose header begins or continues at `at`."""
        seen = len(self._header)
        header = self._header + data[at : at + _HEADER_BYTES_MAX]
        length = header[1] & 0x7F if len(header) > 1 else 0
        header_bytes = 2 + _LENGTH_BYTES.get(length, 0)
        if len(header) < header_bytes:
            self._header = header
            return len(data)
        if header_bytes > 2:
            length = int.from_bytes(header[2:header_bytes], "big")
        if header[0] & 0x0F == _CLOSE_OPCODE:
            self.is_closed = True
        self._header = b""
        return at - seen + header_bytes + (4 if header[1] & 0x80 else 0) + length
