"""Prints the records of a broker's stream until its input ends, with the SDK of any release.

`python -m tests.released.reading SIDECAR KIND BROKER STREAM`
"""

import asyncio
import sys

import parti
from tests.feeds.sources import source_of


async def handle(message):
    sys.stdout.write(f"{message.payload.decode()}\n")
    sys.stdout.flush()


async def main(sidecar, *source):
    async with parti.Worker(handle, sidecar, sources=[source_of(*source, 1)]):
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
