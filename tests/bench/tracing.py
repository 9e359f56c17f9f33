"""Measure the CPU time that tracing adds to a message: `python -m tests.bench.tracing`.

It uses two real members, with the owner on the second, and a real collector. This process, which
has imported OpenTelemetry, is the sender and the worker. The cases alternate; the figures are
medians of rounds.
"""

import asyncio
import random
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import aiohttp
from opentelemetry import context, trace

from parti import Client, Message, Outgoing, Worker
from parti_cli.dev.cluster import DevCluster
from parti_sidecar.tracing.exporter import EVERY_S
from tests.process.watching.collector import running_collector
from tests.support.waiting import eventually

IN_FLIGHT = 64
PAYLOAD = bytes(256)
# case: (whether sidecars export spans, N for sampling 1 in N messages or 0 for no trace)
CASES = {
    "no trace": (False, 0),
    "`traceparent` on each message, no endpoint": (False, 100),
    "`traceparent` on each message, 1 % sampled and exported": (True, 100),
}


async def echo(message: Message) -> bytes:
    return message.payload


async def summed(cluster: DevCluster, metric: str) -> float:
    total = 0.0
    for name in cluster.running():
        async with aiohttp.request("GET", f"http://{cluster.addresses(name).http}/metrics") as page:
            total += float((await page.text()).split(f"\n{metric} ")[1].split()[0])
    return total


def context_of(number: int, one_of: int) -> context.Context:
    if not one_of:
        return context.Context()
    flags = trace.TraceFlags(number % one_of == 0)
    span = trace.SpanContext(random.getrandbits(128), 1, is_remote=False, trace_flags=flags)
    return trace.set_span_in_context(trace.NonRecordingSpan(span))


async def one_round(cluster: DevCluster, client: Client, messages: int, case: str) -> list[float]:
    """Return the CPU microseconds per message in both sidecars, and in sender and worker."""
    exports, one_of = CASES[case]
    contexts = iter([context_of(number, one_of) for number in range(messages)])

    async def send(key: str) -> None:
        for current in contexts:
            context.attach(current)
            await client.send(key=key, payload=PAYLOAD)

    async def all_exported() -> bool:
        return not exports or await summed(cluster, exported) >= spans + 3 * (messages // one_of)

    used, exported = "parti_process_cpu_seconds_total", 'parti_spans_total{outcome="exported"}'
    spans = await summed(cluster, exported)
    sidecars_s, own_s = await summed(cluster, used), time.process_time()
    await asyncio.gather(*(send(f"key-{each}") for each in range(IN_FLIGHT)))
    own_s = time.process_time() - own_s
    await asyncio.sleep(EVERY_S)  # include the last export; polling for it would add CPU time
    sidecars_s = await summed(cluster, used) - sidecars_s
    await eventually(all_exported, "the collector has all spans")
    return [sidecars_s / messages * 1e6, own_s / messages * 1e6]


async def measure(folder: Path, messages: int, rounds: int) -> dict[str, list[float]]:
    async with AsyncExitStack() as stack:
        collector, ways = stack.enter_context(running_collector(folder)), {}
        for exports in (False, True):
            cluster = stack.enter_context(DevCluster(folder / str(exports)))
            arguments = ["--lease-ttl-ms", "10000"]
            arguments += ["--tracing-endpoint", collector.address] if exports else []
            await asyncio.to_thread(cluster.up, 2, sidecar_arguments=arguments)
            await stack.enter_async_context(Worker(echo, cluster.addresses("m2").app))
            client = await stack.enter_async_context(Client(cluster.addresses("m1").app))
            await client.send_many(Outgoing(key=f"key-{each}") for each in range(IN_FLIGHT))
            ways[exports] = cluster, client
        found: dict[str, list[list[float]]] = {case: [] for case in CASES}
        for _ in range(rounds):
            for case, (exports, _) in CASES.items():
                found[case].append(await one_round(*ways[exports], messages, case))
    return {case: list(map(median, zip(*found[case], strict=True))) for case in CASES}


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        found = asyncio.run(measure(Path(folder), messages=50_000, rounds=5))
    print("| Processor time per message | Both sidecars | Sender and worker |\n|---|---|---|")
    for case, (sidecars_us, own_us) in found.items():
        print(f"| {case} | {sidecars_us:.1f} µs | {own_us:.1f} µs |")


if __name__ == "__main__":
    main()
