"""The demo's input: lines of an access log, and what must come out of counting them.

A line is: event id, time, user, method, path, status, bytes.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

EVENTS_FILE = Path(__file__).with_name("events.log")


@dataclass(frozen=True, slots=True)
class Event:
    """One request of a user in the access log."""

    event_id: int
    at: str
    user: str
    method: str
    path: str
    status: int
    size_bytes: int


class Usage(NamedTuple):
    """The totals that are counted for a user."""

    requests: int
    size_bytes: int
    errors: int


def parse(line: str) -> Event:
    """Read one line of the log."""
    event_id, at, user, method, path, status, size_bytes = line.split()
    return Event(int(event_id), at, user, method, path, int(status), int(size_bytes))


def write(event: Event) -> str:
    """Format an event as a line of the log."""
    return (
        f"{event.event_id:06d} {event.at} {event.user} {event.method} {event.path} "
        f"{event.status} {event.size_bytes}"
    )


def read_lines(path: Path) -> list[str]:
    """Return all lines of a log."""
    return path.read_text(encoding="ascii").splitlines()


def add(usage: Usage, event: Event) -> Usage:
    """Return `usage` with one more event counted."""
    return Usage(
        usage.requests + 1, usage.size_bytes + event.size_bytes, usage.errors + is_error(event)
    )


def is_error(event: Event) -> bool:
    """Return whether the request failed."""
    return event.status >= 400


def expected_usage(lines: Iterable[str]) -> dict[str, Usage]:
    """Count usage in this process, as the reference for the cluster's result."""
    counted: dict[str, Usage] = {}
    for event in map(parse, lines):
        counted[event.user] = add(counted.get(event.user, Usage(0, 0, 0)), event)
    return counted
