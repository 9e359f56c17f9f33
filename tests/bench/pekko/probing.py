"""Steady calls that write the lines of `records.py`. Ray's environment imports this module too."""

import asyncio
import itertools
import os
import time
from functools import cache


@cache
def reserve_output() -> int:
    """Return a descriptor of the standard output. What libraries print now goes to the log."""
    reserved = os.dup(1)
    os.dup2(2, 1)
    return reserved


def write(*words):
    os.write(reserve_output(), f"{' '.join(map(str, words))}\n".encode())


async def probe(call, tasks, interval_ns, keys):
    """Call the keys in turn until cancelled. `call(key)` returns whether it was answered."""

    async def recorded_call(key):
        write("call", key, sent_ns := time.monotonic_ns())
        if await call(key):
            write("answer", key, sent_ns, time.monotonic_ns())

    due_ns = time.monotonic_ns()
    for key in itertools.cycle(keys):
        tasks.create_task(recorded_call(key))
        due_ns = max(due_ns + interval_ns, now_ns := time.monotonic_ns())
        await asyncio.sleep((due_ns - now_ns) / 1e9)
