"""A Python worker with every optional feature, for `parti check-worker`.

Its argument is the concurrency. It accepts the payloads "", "slow" and "stream". A reply counts
the messages of its key, in the folder that the variable COUNTERS names.
"""

import asyncio
import os
import sys
from pathlib import Path

import parti

caches = {}


def count(message):
    file = Path(os.environ["COUNTERS"], f"key-{message.key.hex()}")
    cache = caches.setdefault(message.partition, {})
    if file not in cache:
        cache[file] = int(file.read_text()) if file.exists() else 0
    cache[file] += 1
    file.write_text(str(cache[file]))
    return str(cache[file])


async def handle(message):
    if message.payload == b"slow":
        await asyncio.sleep(0.5)
    elif message.payload == b"stream":
        for _ in range(20):
            yield bytes(8192)
    elif message.payload:
        raise ValueError(message.payload[:20])
    yield count(message)


async def on_assigned(partition, epoch, lineage, memory, prepared):
    pass


async def on_revoked(partition, epoch):
    caches.pop(partition, None)
    return bytes(300_000)


async def succeed(*arguments):
    return True


if __name__ == "__main__":
    parti.Worker(
        handle,
        concurrency=sys.argv[1],
        on_assigned=on_assigned,
        on_revoked=on_revoked,
        prepare=succeed,
        memory_format="v1",
        health_check=succeed,
    ).run_forever()
