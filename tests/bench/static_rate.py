"""Compare the readers of static partitions with plain ones: `python -m tests.bench.static_rate`.

Each reader runs in its own process, in alternating rounds. For core NATS, a publisher stays a few
steps ahead of it, so nothing is dropped. For JetStream it reads a backlog: the plain consumer has
the same settings, and the batched one the client's defaults, which keep no order after a failure.
With the arguments `WAY STEP [STREAM]`, this module is the Python reader.
"""

import asyncio
import contextlib
import itertools
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

import nats
import uvloop
from nats.js.api import ConsumerConfig

import parti
from parti.nats import NatsSubjects, StaticReader

ROUNDS = 3
SECONDS = 0.8
# By the payload's size: the messages between two reports from core NATS, and the stream's records.
SIZES = {256: (2_000, 20_000), 65_536: (64, 3_000)}
STREAM_STEP = 100
STEPS_AHEAD = 4
KEYS = 100
# For core NATS and for JetStream; the first is the reference.
WAYS = {
    "python": (("plain", "static", "cluster"), ("plain", "static", "batched")),
    "go": (("plain", "static"), ("plain", "static", "batched")),
}


async def read(way, step, stream=""):
    counter, step, name = itertools.count(1), int(step), f"c{os.getpid()}"
    template = (stream or "core") + ".{{key}}.{{partition}}"

    async def handle(_message):
        if not (count := next(counter)) % step:
            os.write(1, b"%d %d %d\n" % (count, time.monotonic_ns(), time.process_time_ns()))

    if way == "static":
        await StaticReader(template, 1, handle, stream=stream, durable=stream and name).run()
    if way == "cluster":
        await parti.Worker(handle, sources=[NatsSubjects(template, 1)]).run()
    client = await nats.connect(os.environ["NATS_URL"])
    if not stream:
        await client.subscribe("core.*.0", cb=handle)
        await asyncio.Event().wait()
    config = ConsumerConfig(max_ack_pending=1, ack_wait=3) if way == "plain" else None
    records = await client.jetstream().pull_subscribe(f"{stream}.*.0", name, stream, config)
    while True:
        for record in await records.fetch(1 if config else 100, timeout=600):
            await handle(record)
            await record.ack()


@contextlib.asynccontextmanager
async def publisher(broker, prefix, size, count):
    """Yield a function that publishes `count` messages. They are encoded once, to save the CPU."""
    frame = b"PUB %s.k%d.0 %d\r\n%s\r\n"
    frames = b"".join(frame % (prefix.encode(), n % KEYS, size, bytes(size)) for n in range(count))
    _, writer = await asyncio.open_connection(*broker.address.split(":"))
    writer.write(b'CONNECT {"verbose":false}\r\n')

    async def publish():
        writer.write(frames)
        await writer.drain()

    try:
        yield publish
    finally:
        writer.close()


async def until_subscribed(broker):
    async with await nats.connect(broker.address) as client:
        while True:
            try:
                await client.request("core.probe.0", timeout=0.1)
            except nats.errors.NoRespondersError:
                await asyncio.sleep(0.02)
            except TimeoutError:  # a subscriber has got it, or the server is slow
                return


async def timed(reader, publish, last):
    """Return a reader's messages a second, and its CPU for each in µs, from its first report on."""
    first = now = [*map(int, (await reader.stdout.readline()).split())]
    while now[1] - first[1] < SECONDS * 1e9 and now[0] != last:
        await publish()
        now = [*map(int, (await reader.stdout.readline()).split())]
    count, wall_ns, cpu_ns = (late - early for early, late in zip(first, now, strict=True))
    return count * 1e9 / wall_ns, cpu_ns / count / 1e3


async def measure(broker, command, way, size, stream):
    step, records = SIZES[size]
    async with asyncio.timeout(120), contextlib.AsyncExitStack() as stack:
        variables = {"NATS_URL": broker.address, "PARTITION_INDEX": "0"}
        if way == "cluster":
            from parti.testing import FakeSidecar  # noqa: PLC0415 - readers start faster without it

            sidecar = await stack.enter_async_context(FakeSidecar(partitions=1))
            variables["PARTI_ADDRESS"] = sidecar.address
        arguments = (way, str(STREAM_STEP if stream else step), stream)
        reader = await asyncio.create_subprocess_exec(
            *command, *arguments, env=os.environ | variables, stdout=asyncio.subprocess.PIPE
        )
        stack.push_async_callback(reader.communicate)
        stack.callback(reader.kill)
        if stream:
            return await timed(reader, lambda: asyncio.sleep(0), records)
        await until_subscribed(broker)
        publish = await stack.enter_async_context(publisher(broker, "core", size, step))
        for _ in range(STEPS_AHEAD):
            await publish()
        return await timed(reader, publish, None)


async def fill(broker, size):
    stream, records = f"s{size}", SIZES[size][1]
    await broker.call("STREAM.CREATE", stream, {"name": stream, "subjects": [f"{stream}.>"]})
    async with publisher(broker, stream, size, STREAM_STEP) as publish:
        for sent in range(STREAM_STEP, records + 1, STREAM_STEP):
            await publish()
            while (await broker.call("STREAM.INFO", stream))["state"]["messages"] < sent:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
    return stream


async def compare(broker, commands):
    sys.stdout.write("| Client | NATS | Bytes | Reader | Per second | Of plain | CPU, µs |\n")
    for size in SIZES:
        streams = ("", await fill(broker, size))
        for language, groups in WAYS.items():
            for stream, ways in zip(streams, groups, strict=True):
                found = {way: [] for way in ways}
                for _, way in itertools.product(range(ROUNDS), ways):
                    found[way].append(await measure(broker, commands[language], way, size, stream))
                plain = statistics.median(rate for rate, _ in found["plain"])
                for way, rounds in found.items():
                    rate, cpu_us = map(statistics.median, zip(*rounds, strict=True))
                    cells = (language, "JetStream" if stream else "core", f"{size:,}", way)
                    cells += (f"{rate:,.0f}", f"{rate / plain:.2f}", f"{cpu_us:.1f}")
                    sys.stdout.write(f"| {' | '.join(cells)} |\n")
                    sys.stdout.flush()


def main():
    from tests.feeds.servers import running  # noqa: PLC0415 - readers start faster without these
    from tests.support.sdks import go_worker_app  # noqa: PLC0415

    go = go_worker_app(Path(__file__).with_name("static_go"))
    commands = {"python": [sys.executable, "-m", __spec__.name], "go": go}
    with tempfile.TemporaryDirectory() as folder, running("nats", Path(folder)) as broker:
        uvloop.run(compare(broker, commands))


if __name__ == "__main__":
    if sys.argv[1:]:
        uvloop.run(read(*sys.argv[1:]))
    else:
        main()
