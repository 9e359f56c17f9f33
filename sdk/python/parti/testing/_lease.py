"""The leases that the fake sidecar sends to its worker."""

from __future__ import annotations

from typing import Final

from parti._limits import TIMEOUT_MS_MAX
from parti._values import boottime_ms
from parti_proto import app_pb2

LEASE_FOR_EVER_MS: Final = TIMEOUT_MS_MAX * 24


def lease_until(until_ms: int | None) -> app_pb2.Lease:
    """Return a lease that ends at this boot time; with None, one that outlasts any test."""
    now_ms = boottime_ms()
    if until_ms is None:
        until_ms = now_ms + LEASE_FOR_EVER_MS
    return app_pb2.Lease(until_boottime_ms=max(0, until_ms), written_boottime_ms=now_ms)
