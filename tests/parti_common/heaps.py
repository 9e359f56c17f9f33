"""Makes reference cycles beside a heap for an hour of virtual time, and prints what was collected.

    python -m tests.parti_common.heaps small|large|unknown young|old regular|default

It needs a process of its own, because it counts the work of the real collector.
"""

import asyncio
import gc
import itertools
import json
import sys
from collections import deque
from types import SimpleNamespace

from parti_common import garbage
from tests.parti_operator.virtual_time import run_virtual

TICKS = 360
PAUSE_S = 0.1  # what each full collection seems to take, whatever the machine's speed
RAISED_THRESHOLD = 50_000
# For each age: the cycles made between two ticks, and for how many ticks they stay in use.
CYCLES = {"young": (20, 0), "old": (10_000, 6)}


class Cycle:
    __slots__ = ("itself",)
    freed = 0

    def __init__(self) -> None:
        self.itself = self

    def __del__(self) -> None:
        Cycle.freed += 1


async def churn(age: str, collection: str) -> dict[str, int]:
    """Return the most ticks' worth of dead cycles at any time, and the collector's figures."""
    first_threshold = gc.get_threshold()[0]
    gc.collect()
    if collection == "regular":
        gc.set_threshold(RAISED_THRESHOLD)
        garbage.collect_regularly()
    count, lifetime = CYCLES[age]
    in_use: deque[list[Cycle]] = deque(maxlen=lifetime)
    dead_ticks, full_before = 0, gc.get_stats()[2]["collections"]
    await asyncio.sleep(garbage.COLLECT_EVERY_S / 2)
    for tick in range(1, TICKS + 1):
        in_use.append([Cycle() for _ in range(count)])
        await asyncio.sleep(garbage.COLLECT_EVERY_S)
        dead_ticks = max(dead_ticks, tick - len(in_use) - Cycle.freed // count)
    return {
        "dead_ticks": dead_ticks,
        "full": gc.get_stats()[2]["collections"] - full_before,
        "first_threshold": first_threshold,
        "threshold": gc.get_threshold()[0],
    }


if __name__ == "__main__":
    heap, age, collection = sys.argv[1:]
    garbage.time = SimpleNamespace(thread_time=itertools.count(0, PAUSE_S).__next__)
    table = [n + 0.5 for n in range(garbage.BLOCKS_MAX if heap == "large" else 0)]
    assert (sys.getallocatedblocks() == 0) == (heap == "unknown"), "set PYTHONMALLOC"
    sys.stdout.write(json.dumps(run_virtual(churn(age, collection))))
