"""Reports each partition's handler time and charges to the sidecar, once a second.

Both are always reported; the cluster's policy `load_by` selects which of them counts.
"""

import asyncio
import threading
from collections import Counter, defaultdict
from numbers import Real
from time import perf_counter
from typing import Final

from parti._arguments import bounded, kind_of
from parti._keys import PARTITIONS_MAX
from parti._serving.lanes import Runners
from parti._serving.outbox import Outbox
from parti_proto import app_pb2

REPORT_EVERY_S = 1.0
AMOUNT_MAX: Final = 1e15  # the protocol's limit per partition and report


class Charges:
    """The amounts that the application has charged since the last report. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._amounts: dict[int, float] = {}

    def add(self, partition: object, amount: object) -> None:
        """Add to a partition's charges. Raises TypeError and ValueError for invalid arguments."""
        number = bounded(partition, "partition", 0, PARTITIONS_MAX - 1)
        if not isinstance(amount, int | float):
            amount = _other_amount(amount)
        if not 0 <= amount <= AMOUNT_MAX:
            raise ValueError(f"the amount must be between 0 and {AMOUNT_MAX:g}, not {amount}")
        with self._lock:
            self._amounts[number] = min(self._amounts.get(number, 0.0) + float(amount), AMOUNT_MAX)

    def take(self) -> dict[int, float]:
        """Return and clear the charges per partition."""
        with self._lock:
            amounts, self._amounts = self._amounts, {}
        return amounts


def _other_amount(amount: object) -> float:
    """Convert another library's number, such as NumPy's `int64`."""
    if not isinstance(amount, Real):
        raise TypeError(f"the amount must be an int or a float, not {kind_of(amount)}")
    return float(amount)


class QueuedTime:
    """The time that handlers spend in a queue of their own, which is no load."""

    def __init__(self) -> None:
        self._queued: Counter[int] = Counter()
        self._seconds: defaultdict[int, float] = defaultdict(float)  # ends less beginnings

    def change(self, partition: int, count: int) -> None:
        """Note that `count` more handlers of a partition are queued from now on."""
        self._queued[partition] += count
        self._seconds[partition] -= count * perf_counter()

    def subtract_from(self, seconds: dict[int, float]) -> None:
        """Subtract the time since the last call from each partition's time in handlers."""
        now_s, earlier = perf_counter(), self._seconds
        for partition in seconds.keys() & earlier.keys():
            queued_s = earlier[partition] + self._queued[partition] * now_s
            seconds[partition] = max(0.0, seconds[partition] - queued_s)
        self._queued = +self._queued
        self._seconds = defaultdict(float, {p: -n * now_s for p, n in self._queued.items()})


async def report_load(
    runners: Runners, charges: Charges, queued: QueuedTime, outbox: Outbox
) -> None:
    """Queue a report whenever there was load in the last interval, until cancelled."""
    while True:
        await asyncio.sleep(REPORT_EVERY_S)
        seconds, amounts = runners.take_seconds(), charges.take()
        queued.subtract_from(seconds)
        partitions = [*(seconds | amounts)]
        if partitions:
            load = app_pb2.Load(partition=partitions)
            load.seconds.extend([seconds.get(each, 0.0) for each in partitions])
            if amounts:
                load.charges.extend([amounts.get(each, 0.0) for each in partitions])
            outbox.report_load(load)
