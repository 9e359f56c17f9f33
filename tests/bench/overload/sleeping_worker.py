"""The Python workers of the overload benchmark. The first argument names one."""

import asyncio
import os
import sys
import time

import parti
from parti.entities import Entity, EntityWorker


async def sleep(work_s: float) -> None:
    if work_s < 0:
        os._exit(1)
    if work_s:
        await asyncio.sleep(work_s)


async def awaiting(message: parti.Message) -> None:
    await sleep(float(message.payload))


def plain(message: parti.Message) -> None:
    time.sleep(float(message.payload))


async def computing(message: parti.Message) -> None:
    """Hold the event loop as a computation does, without its cost."""
    plain(message)


class Sleeper(Entity):
    calls: int = 0

    async def work(self, work_s: float) -> None:
        await sleep(work_s)
        self.calls += 1


if __name__ == "__main__":
    if sys.argv[1] == "entities":
        EntityWorker(Sleeper, store=sys.argv[2]).run_forever()
    else:
        handler = {"awaiting": awaiting, "plain": plain, "computing": computing}[sys.argv[1]]
        parti.Worker(handler, concurrency=sys.argv[2]).run_forever()
