"""The cost of a chunk beside that of a plain message, and the time of a cancellation.

A client on one sidecar reads from a worker beside another. Run `python -m tests.bench.streams`.
"""

import asyncio
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from tests.bench.usage import cpu_s
from tests.support.clusters import wait_settled

STREAMS = 500
TOKEN = b"x" * 16
SLOW_TOKEN = b"s" * 16
PAUSE_S = 0.05  # what the worker waits for each chunk or reply in the slow case
ROUNDS = 3
_cancelled_at = [0.0]  # in the worker: when a generator's `finally` block last ran


async def produce(count: int, pause_s: float) -> AsyncIterator[bytes]:
    try:
        for _ in range(count):
            yield TOKEN
            if pause_s:
                await asyncio.sleep(pause_s)
    finally:
        _cancelled_at[0] = time.monotonic()


async def handle(message: parti.Message) -> bytes | AsyncIterator[bytes]:
    if message.payload in (TOKEN, SLOW_TOKEN):
        return await asyncio.sleep(PAUSE_S, TOKEN) if message.payload == SLOW_TOKEN else TOKEN
    if not message.payload:
        return repr(_cancelled_at[0]).encode()
    count, pause_s = message.payload.split()
    return produce(int(count), float(pause_s))


async def cost_us(pids: list[int], count: int, run: Callable[[str], Awaitable[None]]) -> float:
    """Run STREAMS callers with `count` items each; return the processor time per item."""
    before_s = cpu_s(pids)
    await asyncio.gather(*(run(f"key-{number}") for number in range(STREAMS)))
    return (cpu_s(pids) - before_s) / (STREAMS * count) * 1e6


async def compare(client: parti.Client, pids: list[int], count: int, pause_s: float) -> None:
    async def stream(key: str) -> None:
        chunks = [chunk async for chunk in client.stream(key=key, payload=f"{count} {pause_s}")]
        assert len(chunks) == count

    async def send(key: str) -> None:
        for _ in range(count):
            await client.send(key=key, payload=SLOW_TOKEN if pause_s else TOKEN)

    costs = [[await cost_us(pids, count, run) for run in (stream, send)] for _ in range(ROUNDS)]
    chunk_us, message_us = map(statistics.median, zip(*costs, strict=True))
    print(f"pause {pause_s} s: a chunk costs {chunk_us:.1f} µs, a message {message_us:.1f} µs")


async def cancel(client: parti.Client) -> None:
    times_ms = []
    for _ in range(200):
        async with client.stream(key="cancelled", payload="2 30") as chunks:
            await anext(chunks)
            left_at = time.monotonic()
        ended_at = float((await client.send(key="cancelled")).payload)
        times_ms.append((ended_at - left_at) * 1000)
    times_ms.sort()
    print(f"a cancellation takes {times_ms[100]:.2f} ms, p99 {times_ms[198]:.2f} ms")


async def measure(address: str, pids: list[int]) -> None:
    async with parti.Client(address) as client:
        await asyncio.gather(*(client.send(key=str(key), payload=TOKEN) for key in range(STREAMS)))
        await compare(client, pids, 40, PAUSE_S)
        await compare(client, pids, 100, 0)
        await cancel(client)


def main() -> None:
    with tempfile.TemporaryDirectory() as scratch, DevCluster(Path(scratch)) as cluster:
        cluster.up(2, partitions=64)
        environment = {**os.environ, "PARTI_ADDRESS": cluster.addresses("m2").app}
        command = [sys.executable, "-m", "tests.bench.streams", "worker"]
        with subprocess.Popen(command, env=environment) as worker:
            try:
                wait_settled(cluster)
                sidecars = [member.sidecar.pid for member in cluster.members() if member.sidecar]
                print(f"two sidecars and the worker, {STREAMS} callers; load {os.getloadavg()[0]}")
                uvloop.run(measure(cluster.addresses("m1").app, [*sidecars, worker.pid]))
            finally:
                worker.kill()


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        parti.Worker(handle, concurrency="key", credits=4_096).run_forever()
    else:
        main()
