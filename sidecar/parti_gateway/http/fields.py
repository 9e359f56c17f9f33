"""The field lines of heads and trailers (RFC 9112, section 5).

The gateway parses HTTP/1.1 itself, because llhttp refuses forms that a proxy must accept, such as
unknown methods and repeated lengths, and does not report where a message ends.
"""

import re
from typing import Final

# The fields that concern one connection. `Trailer` is passed on, but only with a chunked body.
HOP_BY_HOP: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"te", b"trailer", b"upgrade")
)

NAME: Final = rb"[-!#$%&'*+.^_`|~0-9A-Za-z]++"
VALUE: Final = rb"[\t\x20-\x7e\x80-\xff]*+"

_FIELD: Final = re.compile(rb"(?m)^(%b):[ \t]*+(%b)\r\n" % (NAME, VALUE))
_START_OF_FIELD: Final = re.compile(NAME + b":")
_FOLD: Final = re.compile(rb"\r?\n[ \t]+")
_LINE_END: Final = re.compile(rb"\r?\n")
_SPACED_NAME: Final = re.compile(rb"(?m)^([^\s:]++)[ \t]++:")


class MalformedError(Exception):
    """A message violates HTTP/1.1. The text names the cause, and never contains a field's value."""


def read_fields(lines: bytes) -> list[tuple[bytes, bytes]]:
    """Return the names and values of lines that end with CRLF. Raises MalformedError.

    A value may still end with whitespace.
    """
    fields: list[tuple[bytes, bytes]] = _FIELD.findall(lines)
    if len(fields) != lines.count(b"\n"):  # each match is exactly one whole line
        raise MalformedError(_first_fault(lines))
    return fields


def read_repaired_fields(lines: bytes) -> list[tuple[bytes, bytes]]:
    """Like `read_fields`, but repair what a proxy must or may repair in a response."""
    lines = _LINE_END.sub(b"\r\n", _FOLD.sub(b" ", lines))
    return read_fields(_SPACED_NAME.sub(rb"\1:", lines))


def field_lines(fields: list[tuple[bytes, bytes]]) -> bytes:
    """Return the fields as lines."""
    return b"".join([b"%b: %b\r\n" % field for field in fields])


def list_items(values: list[bytes]) -> list[bytes]:
    """Return the non-empty items of a field whose values are lists, in lower case."""
    items = [item.strip(b" \t") for item in b",".join(values).lower().split(b",")]
    return [item for item in items if item]


def _first_fault(lines: bytes) -> str:
    for number, line in enumerate(lines.split(b"\n"), 1):
        if line[:1] in (b" ", b"\t"):
            return f"header line {number} is folded"
        if not _START_OF_FIELD.match(line):
            return f"header line {number} does not begin with a valid name and a colon"
        if not _FIELD.match(line + b"\n"):
            return f"header line {number} has a control character or a bare line feed"
    raise AssertionError(lines)
