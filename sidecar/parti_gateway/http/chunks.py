"""The chunked transfer coding (RFC 9112, section 7.1). Chunk extensions are dropped."""

import re
from typing import Final

from parti_gateway.http.fields import MalformedError, field_lines, read_fields, read_repaired_fields
from parti_gateway.limits import HEAD_BYTES_MAX

_SIZE_LINE: Final = re.compile(rb"0*([0-9A-Fa-f]{1,15})[ \t]*+(?:;[\t\x20-\x7e\x80-\xff]*+)?\r\n")


class OversizedError(MalformedError):
    """A chunk's size line, or the trailers, exceed `HEAD_BYTES_MAX`."""


def chunk(data: bytes) -> bytes:
    """Return the data as one chunk; nothing for no data, as an empty chunk would end the body."""
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


def last_chunk(trailers: list[tuple[bytes, bytes]]) -> bytes:
    """Return the end of a chunked body."""
    return b"0\r\n%b\r\n" % field_lines(trailers)


class ChunkedBody:
    """Decodes one body. Once it `is_complete`, `rest` has the bytes that followed it.

    Only a server's body `is_lenient`: its lines may end without a carriage return.
    """

    def __init__(self, *, is_lenient: bool) -> None:
        self.is_complete = False
        self.trailers: list[tuple[bytes, bytes]] = []
        self.rest = b""
        self._is_lenient = is_lenient
        self._remaining = 0  # of the current chunk's data
        self._follows_data = False  # the next line is the empty one after a chunk's data
        self._trailer_lines: bytes | None = None  # None before the last chunk

    def feed(self, data: bytes) -> bytes:
        """Return the body bytes in `data`. Raises MalformedError."""
        data, at = self.rest + data, 0
        parts: list[bytes] = []
        while at < len(data) and not self.is_complete:
            if self._remaining:
                part = data[at : at + self._remaining]
                parts.append(part)
                at += len(part)
                self._remaining -= len(part)
                continue
            end = data.find(b"\n", at) + 1
            if (end or len(data)) - at + len(self._trailer_lines or b"") > HEAD_BYTES_MAX:
                raise OversizedError(f"chunk extensions or trailers exceed {HEAD_BYTES_MAX} bytes")
            if not end:
                break
            self._read_line(data[at:end])
            at = end
        self.rest = data[at:]
        return b"".join(parts)

    def _read_line(self, line: bytes) -> None:
        if self._is_lenient and not line.endswith(b"\r\n"):
            line = line[:-1] + b"\r\n"
        if self._follows_data:
            if line != b"\r\n":
                raise MalformedError("a chunk is longer than its size")
            self._follows_data = False
        elif self._trailer_lines is None:
            found = _SIZE_LINE.fullmatch(line)
            if found is None:
                raise MalformedError("a chunk does not begin with a hexadecimal size and CRLF")
            self._remaining = int(found[1], 16)
            self._follows_data = self._remaining > 0
            self._trailer_lines = None if self._remaining else b""
        elif line == b"\r\n":
            read = read_repaired_fields if self._is_lenient else read_fields
            self.trailers, self.is_complete = read(self._trailer_lines), True
        elif line.endswith(b"\r\n"):
            self._trailer_lines += line
        else:
            raise MalformedError("a trailer ends with a bare line feed")
