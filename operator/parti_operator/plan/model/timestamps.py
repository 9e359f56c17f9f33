"""Convert between Unix milliseconds and Kubernetes timestamps. Pure: no clock is read.

The status stores whole seconds. An unparsable timestamp counts as now, so a wait that depends on it
starts over.
"""

from datetime import UTC, datetime
from typing import Any

_FORMAT = "%Y-%m-%dT%H:%M:%SZ"
_SECOND_MS = 1_000


def as_text(moment_ms: int) -> str:
    """Format Unix milliseconds as an RFC 3339 timestamp with whole seconds."""
    return datetime.fromtimestamp(moment_ms // _SECOND_MS, UTC).strftime(_FORMAT)


def read_ms(text: Any, now_ms: int) -> int:
    """Parse a timestamp from `as_text` to Unix milliseconds; return `now_ms` if it is invalid."""
    if not isinstance(text, str):
        return now_ms
    try:
        moment = datetime.strptime(text, _FORMAT).replace(tzinfo=UTC)
    except ValueError:
        return now_ms
    return int(moment.timestamp()) * _SECOND_MS


def elapsed_ms(text: Any, now_ms: int) -> int:
    """Return the milliseconds since a timestamp, or 0 if it is in the future."""
    return max(0, now_ms - read_ms(text, now_ms))
