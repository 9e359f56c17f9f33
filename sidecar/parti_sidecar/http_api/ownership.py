"""`GET /v1/ownership`: the epochs and the lease of the HTTP worker, as server-sent events.

A frozen sidecar sends nothing, so the worker must end its background work by its own clock.
`valid_ms` counts from the arrival of the request. The worker counts it from before it sent the
request, so its deadline is never later than the sidecar's, however long an event was under way.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from parti_server.http.events import event, opening
from parti_server.http.exchange import HttpRequest, Pieces
from parti_server.http.queries import Query
from parti_shard.errors import Reason, refuse

OWNERSHIP_PATH: Final = "/v1/ownership"
STREAMS_MAX: Final = 64  # one for each process of a server


def _monotonic_ms() -> int:
    """Read the clock that applications have. Unlike the lease clock, it stops during suspend."""
    return time.monotonic_ns() // 1_000_000


class Ownership:
    """What the HTTP worker owns. Its attachment writes it, and each stream sends the changes."""

    def __init__(self, now_ms: Callable[[], int], *, has_worker: bool = True) -> None:
        self._now_ms = now_ms
        self._has_worker = has_worker
        self._epochs: dict[int, int] = {}
        self._lease_until_ms = 0
        self._streams: set[asyncio.Event] = set()

    def update(self, epochs: dict[int, int], lease_until_ms: int) -> None:
        """Set the epoch of each owned partition, and the lease. Changed epochs are a new dict."""
        if epochs is not self._epochs or lease_until_ms != self._lease_until_ms:
            self._epochs, self._lease_until_ms = epochs, lease_until_ms
            for changed in self._streams:
                changed.set()

    async def watch(self, _request: HttpRequest, _query: Query) -> Pieces:
        """Start a stream. Raise PartiError if there is no HTTP worker, or too many streams."""
        if not self._has_worker:
            refuse(Reason.CONFLICT, "this sidecar has no HTTP worker: set worker_url")
        if len(self._streams) >= STREAMS_MAX:
            refuse(Reason.OVERLOADED, f"{STREAMS_MAX} streams of {OWNERSHIP_PATH} are open already")
        return self._events(_monotonic_ms() + 1)  # rounded up, so that `valid_ms` errs low

    async def _events(self, arrived_ms: int) -> Pieces:
        changed, sent = asyncio.Event(), None
        self._streams.add(changed)
        try:
            yield opening()
            while True:
                changed.clear()
                elapsed_ms = _monotonic_ms() - arrived_ms
                left_ms = self._lease_until_ms - self._now_ms() - 1
                data: dict[str, object] = {"valid_ms": elapsed_ms + left_ms if left_ms > 0 else 0}
                if sent is not self._epochs:
                    sent = data["epochs"] = self._epochs
                yield event(data)
                await changed.wait()
        finally:
            self._streams.remove(changed)
