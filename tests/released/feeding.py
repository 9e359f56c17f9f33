"""Reads a feed up to a position and prints the handled records.

`python -m tests.released.feeding PARTITIONS LAST`
"""

import asyncio
import json
import sys

import parti
from parti.feeds import Record, Source


class Numbers(Source):
    """A stream whose partitions each hold the records 1 to `last`."""

    name = "numbers"

    def __init__(self, partitions, last):
        self.partitions, self.last = partitions, last

    async def read(self, partition, after):
        key = next(key for key in map(str, range(1000)) if self.partition_of(key) == partition)
        for number in range(int(after or 0) + 1, self.last + 1):
            yield Record(str(number), key.encode(), b"")
        await asyncio.Event().wait()


async def main(partitions, last):
    handled = [[] for _ in range(partitions)]
    done = asyncio.Event()

    async def handle(message):
        handled[message.partition].append(int(message.position))
        if all(last in numbers for numbers in handled):
            done.set()

    async with parti.Worker(handle, sources=[Numbers(partitions, last)]):
        await asyncio.wait_for(done.wait(), 60)
    json.dump(handled, sys.stdout)


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
