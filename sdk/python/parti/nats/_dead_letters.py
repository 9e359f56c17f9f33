"""The headers of a dead letter in NATS.

A copy cannot carry every header as it is. Headers that start with `Nats-` are instructions to the
stream (`Nats-Rollup` would delete other dead letters), and the client sends only UTF-8. If any
header is left out, `parti-headers` holds the record's whole header block in base64.
"""

import base64
import contextlib
import re
from collections.abc import Mapping
from typing import Final

from parti.feeds import Record
from parti.feeds._failures import DEAD_LETTER_HEADERS, dead_letter_headers
from parti.nats._positions import nanoseconds, stored_ns_of
from parti.nats._server import ApiError, Server
from parti.nats._subjects import token_of

SUBJECT_HEADER: Final = "Nats-Subject"
_COPYABLE: Final = re.compile(
    r"(?!nats-)([!#-'*+\-.^-`|~\w]+):([^\r\n]*)", re.ASCII | re.IGNORECASE
)


class HeaderLines:
    """Headers whose names may repeat, for `Client.request`, which only calls `items`."""

    def __init__(self, lines: list[tuple[str, str]]) -> None:
        self._lines = lines

    def items(self) -> list[tuple[str, str]]:
        return self._lines


async def headers_for(record: Record, server: Server) -> HeaderLines:
    """Return the headers of the dead letter for a record."""
    block = await _stored_block(record, server) or _block_of(record.headers)
    lines = [line for line in block.split(b"\r\n")[1:] if line]
    copied = []
    for line in lines:
        with contextlib.suppress(UnicodeDecodeError):
            if found := _COPYABLE.fullmatch(line.decode()):
                copied.append((found[1], found[2]))
    added = dead_letter_headers(record)
    added |= {"parti-key": token_of(record.key), "parti-subject": record.headers[SUBJECT_HEADER]}
    if len(copied) < len(lines):
        added["parti-headers"] = base64.b64encode(block).decode()
    return HeaderLines([*copied, *added.items()])


async def _stored_block(record: Record, server: Server) -> bytes:
    """Return the header block as the stream holds it, or b"" if it is gone or may not be read.

    The client's own parser keeps one value for each name and replaces bytes that are not UTF-8.
    """
    if not record.original:
        return b""
    try:
        reply = await server.call("STREAM.MSG.GET", {"seq": record.original})
    except ApiError:
        return b""
    # After the server has lost records, the sequence may belong to another one.
    if stored_ns_of(record.position) != nanoseconds(reply["message"]["time"]):
        return b""
    return base64.b64decode(reply["message"].get("hdrs", ""))


def _block_of(headers: Mapping[str, str]) -> bytes:
    """Serialize the headers that a record arrived with."""
    own = {SUBJECT_HEADER, *DEAD_LETTER_HEADERS}
    lines = [f"{name}: {value}\r\n" for name, value in headers.items() if name not in own]
    return "".join(["NATS/1.0\r\n", *lines, "\r\n"]).encode()
