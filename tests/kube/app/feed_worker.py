"""Read an endless feed, and append the partition, position and epoch of each record to a file.

`python -m tests.kube.app.feed_worker FILE PARTITIONS`, beside a sidecar.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from pathlib import Path

import parti
from parti.feeds import Record, Source

RECORD_EVERY_S = 0.2


class Numbers(Source):
    """A stream whose partitions each hold the records 1, 2, 3 and so on."""

    name = "numbers"

    def __init__(self, partitions):
        self.partitions = partitions

    async def read(self, partition, after):
        key = next(
            key for key in map(str, itertools.count()) if self.partition_of(key) == partition
        )
        for number in itertools.count(int(after or 0) + 1):
            yield Record(str(number), key.encode(), b"")
            await asyncio.sleep(RECORD_EVERY_S)


def main():
    with Path(sys.argv[1]).open("a", buffering=1) as file:

        async def handle(message):
            file.write(f"{message.partition} {message.position} {message.epoch}\n")

        parti.Worker(handle, sources=[Numbers(int(sys.argv[2]))]).run_forever()


if __name__ == "__main__":
    main()
