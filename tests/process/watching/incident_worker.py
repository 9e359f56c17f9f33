"""The application of `test_incidents.py`: `entities URL`, `feed ADDRESS` or `plain -`."""

from __future__ import annotations

import sys

import parti
from parti.redis import RedisStreams

PARTITIONS = 6


class Bill(parti.Entity):
    async def open(self) -> None:
        self.remind(Bill.charge, after=0, name="charge")

    async def charge(self) -> None:
        raise RuntimeError("the bank refuses")


async def handle(message: parti.Message) -> None:
    if message.payload == b"bad":
        raise ValueError("no such product")


if __name__ == "__main__":
    mode, address = sys.argv[1:]
    if mode == "entities":
        parti.EntityWorker(Bill, store=address).run_forever()
    elif mode == "feed":
        orders = RedisStreams("orders", address, partitions=PARTITIONS)
        parti.Worker(handle, sources=[orders]).run_forever()
    else:
        parti.Worker(handle).run_forever()
