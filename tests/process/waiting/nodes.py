"""The entities that execute the graphs of `graphs.py`: `python -m ... STORE`."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

import msgspec

import parti
from tests.process.waiting.graphs import Gather


async def gathered(
    entity: Callable[..., Any], gather: Gather, number: int, key: str, timeout_s: float
) -> int:
    """Make the calls of a gather for the caller with this number and key, and count them."""
    plain = msgspec.to_builtins(gather)

    async def call(own: int) -> int:
        target = entity(KINDS[gather.kind], gather.key(own, key), timeout=timeout_s)
        if gather.method == "run":
            return await target.run(plain, own, timeout_s)
        if gather.method == "read":
            return await target.read()
        async with aclosing(target.watch()) as chunks:
            return await anext(chunks)

    first = number * gather.width
    return sum(await asyncio.gather(*map(call, range(first, first + gather.width))))


class Left(parti.Entity):
    @parti.shared
    async def read(self) -> int:
        return 1

    @parti.shared
    async def watch(self) -> AsyncIterator[int]:
        yield 1
        await asyncio.Event().wait()

    @parti.shared
    async def run(self, plain: dict[str, Any], number: int, timeout_s: float) -> int:
        gather = msgspec.convert(plain, Gather)
        await asyncio.sleep(gather.pause_ms / 1000)
        calls = (gathered(self.entity, x, number, self.key, timeout_s) for x in gather.then)
        return 1 + sum(await asyncio.gather(*calls))


class Right(Left):
    """A second kind, whose entities share their keys' limits with those of the first."""


KINDS = {"Left": Left, "Right": Right}

if __name__ == "__main__":
    parti.EntityWorker(Left, Right, store=sys.argv[1]).run_forever()
