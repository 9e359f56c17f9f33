"""Parsing and writing of W3C Trace Context in message headers."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

TRACEPARENT: Final = "traceparent"
TRACESTATE: Final = "tracestate"
BAGGAGE: Final = "baggage"
NAMES: Final = frozenset({TRACEPARENT, TRACESTATE, BAGGAGE})
# Matches the header name in serialized headers, which is cheaper than parsing them.
SERIALIZED_NAME: Final = rb"\x0a\x0b(?i:traceparent)\x12"

_FORMAT: Final = re.compile(
    r"(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)


class Parent(NamedTuple):
    """The fields of a `traceparent` header; the ids are in hex."""

    trace_id: str
    span_id: str
    flags: int

    @property
    def sampled(self) -> bool:
        return bool(self.flags & 1)


def read_parent(value: str) -> Parent | None:
    """Parse a `traceparent`; return None if it is invalid. Later versions may have more fields."""
    found = _FORMAT.fullmatch(value)
    if found is None or (found[1] == "00" and found[5]):
        return None
    return Parent(found[2], found[3], int(found[4], 16))


def with_span(value: str, span_id: str) -> str:
    """Return a valid `traceparent` with its parent span id replaced by `span_id`."""
    return f"{value[:36]}{span_id}{value[52:]}"


def trace_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the trace headers with lower-case names, because Go writes `Traceparent`."""
    return {lower: headers[name] for name in headers if (lower := name.lower()) in NAMES}
