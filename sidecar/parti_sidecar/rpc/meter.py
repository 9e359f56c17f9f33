"""Counts calls, failures, times, frames and messages per RPC, as plain integers.

The metrics page reads the attributes; nothing here formats or locks. A histogram bucket counts the
calls that took at most its bound and longer than the bound before it.
"""

import time
from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Final

BUCKET_BOUNDS_SECONDS: Final[tuple[float, ...]] = (
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
    30.0,
)


@dataclass(slots=True)
class Durations:
    """A histogram of seconds; the last bucket counts values above all bounds."""

    buckets: list[int] = field(default_factory=lambda: [0] * (len(BUCKET_BOUNDS_SECONDS) + 1))
    sum_seconds: float = 0.0

    def observe(self, seconds: float) -> None:
        """Count one call."""
        self.buckets[bisect_left(BUCKET_BOUNDS_SECONDS, seconds)] += 1
        self.sum_seconds += seconds


class _Traffic:
    """The counts of one RPC in one direction."""

    def __init__(self) -> None:
        self.frames = 0
        self.messages = 0


def _count_frame(by_rpc: dict[str, _Traffic], rpc: str, messages: int) -> None:
    traffic = by_rpc.get(rpc)
    if traffic is None:
        traffic = by_rpc[rpc] = _Traffic()
    traffic.frames += 1
    traffic.messages += messages


class RpcMeter:
    """The counters of all RPCs this process serves."""

    def __init__(self) -> None:
        self.requests: dict[str, int] = Counter()
        self.errors: dict[tuple[str, str], int] = Counter()  # (rpc, reason)
        self.seconds: dict[str, Durations] = defaultdict(Durations)
        self._in: dict[str, _Traffic] = {}
        self._out: dict[str, _Traffic] = {}
        # How often the built-in gRPC server reached each limit, by name.
        self.limits_reached: dict[str, int] = Counter()
        self.bugs = 0  # handlers that raised an unexpected exception

    @property
    def frames(self) -> dict[tuple[str, str], int]:
        """The frames so far, by RPC and "in" or "out"."""
        return Counter({key: each.frames for key, each in self._traffic().items()})

    @property
    def messages(self) -> dict[tuple[str, str], int]:
        """The messages in those frames."""
        return Counter({key: each.messages for key, each in self._traffic().items()})

    def _traffic(self) -> dict[tuple[str, str], _Traffic]:
        received = {(rpc, "in"): each for rpc, each in self._in.items()}
        return received | {(rpc, "out"): each for rpc, each in self._out.items()}

    def begin(self, rpc: str) -> float:
        """Count a request and return its start time, for `finish`."""
        self.requests[rpc] += 1
        return time.perf_counter()

    def finish(self, rpc: str, started: float, reason: str = "") -> None:
        """Count the end of a request; `reason` is empty on success."""
        self.seconds[rpc].observe(time.perf_counter() - started)
        if reason:
            self.errors[rpc, reason] += 1

    def frame_in(self, rpc: str, messages: int) -> None:
        """Count a frame that was received."""
        _count_frame(self._in, rpc, messages)

    def frame_out(self, rpc: str, messages: int) -> None:
        """Count a frame that is being sent."""
        _count_frame(self._out, rpc, messages)
