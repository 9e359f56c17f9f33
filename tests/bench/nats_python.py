"""Request and reply over NATS with nats-py on uvloop; its arguments are those of nats_go."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from dataclasses import asdict

import nats
import uvloop
from nats.aio.client import Client
from nats.aio.msg import Msg

from tests.bench.stats import Load

SUBJECT = "echo.python"
PAYLOAD = b"x" * 256
TIMEOUT_S = 30
_WARM_UP = 200


async def respond(client: Client) -> None:
    async def echo(message: Msg) -> None:
        await client.publish(message.reply, message.data)

    await client.subscribe(SUBJECT, cb=echo)
    await client.request(SUBJECT, PAYLOAD, TIMEOUT_S)  # proves the subscription is active
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)


async def measure(client: Client, callers: int, seconds: float) -> Load:
    for _ in range(_WARM_UP):
        await client.request(SUBJECT, PAYLOAD, TIMEOUT_S)
    latencies: list[float] = []
    begun = time.perf_counter()

    async def caller() -> None:
        now = time.perf_counter()
        while now < begun + seconds:
            await client.request(SUBJECT, PAYLOAD, TIMEOUT_S)
            before, now = now, time.perf_counter()
            latencies.append(now - before)

    await asyncio.gather(*(caller() for _ in range(callers)))
    return Load.of(time.perf_counter() - begun, latencies)


async def main(url: str, *load: str) -> None:
    async with await nats.connect(url) as client:
        if load:
            print(json.dumps(asdict(await measure(client, int(load[0]), float(load[1])))))
        else:
            await respond(client)


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
