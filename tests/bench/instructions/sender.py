"""A program with the Python SDK, which makes as many round trips as each line of its input says.

Further words on the line are arguments of the load.
"""

from __future__ import annotations

import asyncio
import sys

import uvloop

import parti
from tests.bench.instructions.shop import KINDS

PAYLOAD = b"x" * 256
VALUE = b"x" * 64
KEYS = [f"key-{number}" for number in range(64)]
TIMEOUT_S = 180.0


class Counter(parti.Entity):
    async def add(self) -> int:
        raise NotImplementedError  # `tests.bench.entities.workers` serves it


async def messages(client: parti.Client, trips: int) -> None:
    for number in range(trips):
        reply = await client.send(key=KEYS[number % len(KEYS)], payload=PAYLOAD, timeout=TIMEOUT_S)
        assert reply.payload == PAYLOAD


async def entity_calls(client: parti.Client, trips: int) -> None:
    for _ in range(trips):
        calls = (client.entity(Counter, key, timeout=TIMEOUT_S).add() for key in KEYS)
        assert len(set(await asyncio.gather(*calls))) == 1


async def shop_calls(client: parti.Client, trips: int, kind: str, method: str, keys: str) -> None:
    async def call(key: str) -> None:
        for _ in range(trips):
            await getattr(client.entity(KINDS[kind], key, timeout=TIMEOUT_S), method)()

    await asyncio.gather(*map(call, KEYS[: int(keys)]))


async def puts(client: parti.Client, trips: int) -> None:
    for _ in range(trips):
        await client.kv.put(KEYS[0], VALUE, timeout=TIMEOUT_S)


async def gets(client: parti.Client, trips: int) -> None:
    for _ in range(trips):
        assert (await client.kv.get(KEYS[0], timeout=TIMEOUT_S)).value == VALUE


async def serve(kind: str, address: str) -> None:
    work = {x.__name__: x for x in (messages, entity_calls, shop_calls, puts, gets)}[kind]
    async with parti.Client(address) as client:
        await client.ready(timeout=TIMEOUT_S)
        while line := await asyncio.to_thread(sys.stdin.readline):
            trips, *words = line.split()
            await work(client, int(trips), *words)
            print("done", flush=True)


if __name__ == "__main__":
    uvloop.run(serve(*sys.argv[1:]))
