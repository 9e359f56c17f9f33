"""What all parts of the gateway share: settings, clock, counters and the way to the sidecar."""

import asyncio
import socket
import struct
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from parti_gateway.access_log import AccessLog
from parti_gateway.buffers import Buffers
from parti_gateway.control import FinishedSpan, Notice, Settings
from parti_gateway.http.refusals import RefusalError
from parti_gateway.limits import RESPONSE_BOUNDS_MS
from parti_gateway.meter import Meter

SERVER_ERROR_MIN: Final = 500
_ROUTINE_ENDS: Final = ("OWNER_LOST", "DRAINING")  # every move and stop ends endless responses


@dataclass(slots=True)
class Counts:
    """The counters since the previous report."""

    requests: defaultdict[tuple[str, str], int] = field(default_factory=lambda: defaultdict(int))
    responses: defaultdict[tuple[str, str], int] = field(default_factory=lambda: defaultdict(int))
    waits: dict[str, list[int]] = field(default_factory=dict)  # as in `Report`
    cuts: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    bytes_in: int = 0
    bytes_out: int = 0
    spans: list[FinishedSpan] = field(default_factory=list)
    spans_dropped: int = 0
    log_lines_dropped: int = 0
    shed: int = 0
    errors: int = 0
    server_has_answered: bool = False
    calls: int = 0
    failed_calls: int = 0
    inconclusive_calls: int = 0
    failing_key_hashes: set[int] = field(default_factory=set)

    def began(self, route: str, waited_ms: int) -> None:
        """Record the time from a request's head to the beginning of its response."""
        waits = self.waits.get(route)
        if waits is None:
            waits = self.waits[route] = [0] * (len(RESPONSE_BOUNDS_MS) + 2)
        waits[bisect_left(RESPONSE_BOUNDS_MS, waited_ms)] += 1
        waits[-1] += waited_ms


@dataclass(slots=True)
class Context:
    """The shared state of one gateway. `now_ms` reads the lease clock."""

    settings: Settings
    now_ms: Callable[[], int]
    notify: Callable[[Notice], None]
    access_log: AccessLog | None = None
    counts: Counts = field(default_factory=Counts)
    buffers: Buffers = field(default_factory=Buffers)
    meter: Meter | None = None

    def count_error(self, reason: str) -> None:
        """Count a request of this gateway's clients that has failed through no fault of its own."""
        self.counts.errors += 1
        if self.meter is not None:
            self.meter.failed(reason)

    def count_refusal(self, refusal: RefusalError, *, is_answered: bool = False) -> None:
        """Count the gateway's own error, unless the request is at fault or its end is routine."""
        is_routine = is_answered and refusal.reason in _ROUTINE_ENDS
        if refusal.status >= SERVER_ERROR_MIN and not is_routine:
            self.count_error(refusal.reason)


def reset_on_close(transport: asyncio.Transport, *, enabled: bool) -> None:
    """Choose whether closing the socket, also by this process's death, sends a TCP reset."""
    with suppress(OSError):  # the socket may be closed already
        if (held := transport.get_extra_info("socket")) is not None:
            held.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))


def reset(transport: asyncio.Transport) -> None:
    """Close a connection with a TCP reset, so that its peer cannot mistake it for a clean end."""
    reset_on_close(transport, enabled=True)
    transport.abort()
