"""W3C Trace Context as it stands in the headers of a message."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

TRACEPARENT: Final = "traceparent"
TRACESTATE: Final = "tracestate"
BAGGAGE: Final = "baggage"
NAMES: Final = frozenset({TRACEPARENT, TRACESTATE, BAGGAGE})
# Finds the name in serialized headers, which is cheaper than reading them.
SERIALIZED_NAME: Final = rb"\x0a\x0b(?i:traceparent)\x12"

_FORMAT: Final = re.compile(
    r"(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)


class Parent(NamedTuple):
    """What a `traceparent` says; the ids are in hex."""

    trace_id: str
    span_id: str
    flags: int

    @property
    def sampled(self) -> bool:
        return bool(self.flags & 1)


def read_parent(value: str) -> Parent | None:
    """None for a value that the standard says to ignore. Later versions may have more fields."""
    found = _FORMAT.fullmatch(value)
    if found is None or (found[1] == "00" and found[5]):
        return None
    return Parent(found[2], found[3], int(found[4], 16))


def with_span(value: str, span_id: str) -> str:
    """A valid `traceparent` with another span as the parent."""
    return f"{value[:36]}{span_id}{value[52:]}"


def trace_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers that belong to a trace, with names in lower case: Go writes `Traceparent`."""
    return {lower: headers[name] for name in headers if (lower := name.lower()) in NAMES}
