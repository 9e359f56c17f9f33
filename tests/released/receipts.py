"""Receipts of calls and streams around a split: `python -m tests.released.receipts URL`."""

import asyncio
import itertools
import sys

from parti.entities.testing import Sandbox
from tests.parti.entities.receipts.till import METHODS, Till, sale
from tests.released.shop import NOW

KEYS = "abcdef"
CALLS = [(str(n), *call) for n, call in enumerate([*itertools.product(METHODS, KEYS)] * 2)]


async def write(url: str) -> None:
    async with Sandbox(Till, store=url, now=NOW, partitions=2) as box:
        for number, call in enumerate(CALLS):
            if number == len(CALLS) // 2:
                await box.sidecar.split(4)
            await sale(box.client, *call)


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
