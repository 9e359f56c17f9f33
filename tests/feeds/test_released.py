"""Workers of 0.2 to 0.4 and of today continue from each other's positions, in every broker."""

from __future__ import annotations

import asyncio
from subprocess import PIPE, run

import pytest

import parti
from tests.feeds.memory import Seen, checkpoints, stored
from tests.released.programs import RELEASES, released

pytestmark = [pytest.mark.process, pytest.mark.external]

RUNS_ONE_RECORD = """
import asyncio, sys
import parti, parti.kafka, parti.nats, parti.redis

async def main(sidecar, kind, address, name):
    ran = asyncio.Event()

    async def handle(message):
        print(message.payload.decode(), flush=True)
        ran.set()

    if kind == "redis":
        source = parti.redis.RedisStreams(name, address, partitions=1)
    else:
        kinds = {"nats": parti.nats.NatsStream, "kafka": parti.kafka.KafkaTopic}
        source = kinds[kind](name, address)
    async with parti.Worker(handle, sidecar, sources=[source]):
        await ran.wait()

asyncio.run(main(*sys.argv[1:]))
"""


_, OLDEST, *BETWEEN, NEWEST = RELEASES  # 0.1 has no feeds


@pytest.mark.parametrize(
    "release", [OLDEST, *(pytest.param(x, marks=pytest.mark.long) for x in BETWEEN), NEWEST]
)
async def test_positions_pass_to_a_worker_of_a_release_and_back(broker, sidecar, release):
    name, seen = await broker.stream(), Seen()
    arguments = [sidecar.address, broker.kind, broker.address, name]
    command = [released(RELEASES[release]).python, "-I", "-c", RUNS_ONE_RECORD, *arguments]
    async with broker.source(name) as publisher, parti.Client(sidecar.address) as client:
        await publisher.publish("a", "1")
        async with parti.Worker(seen, sidecar.address, sources=[broker.source(name)]):
            await seen.wait(1)
            await stored(sidecar, lambda one: one.position == seen.messages[0].position)
            (as_after_a_crash,) = await checkpoints(client)
        assert as_after_a_crash.active, "a field that 0.2 does not know"
        await client.kv.put(f"parti/feeds/{name}/1/0", as_after_a_crash.encoded())
        await publisher.publish("a", "2")
        old = await asyncio.to_thread(run, command, stdout=PIPE, timeout=90, check=True)
        await publisher.publish("a", "3")
        async with parti.Worker(seen, sidecar.address, sources=[broker.source(name)]):
            await seen.wait(2)
    assert (old.stdout, seen.texts) == (b"2\n", ["1", "3"])
