"""The last release's data passes through two typed conversions on PostgreSQL, under load."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import parti
from parti_cli.dev.cluster import DevCluster
from tests.process.ports import claimed_base_port
from tests.process.upgrades.roll_steps import WAIT_S, replace, until
from tests.released.applications import BILLING, billing_model, deployed
from tests.released.programs import TODAY, released
from tests.support.postgres import make_due, running_postgres

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(900),
]

# The keys that rest after the first calls, and those that a caller of each version keeps calling.
KEYS = {group: [f"{group}-{number}" for number in range(6)] for group in ("idle", 1, 2, 3)}


@asynccontextmanager
async def calling(command, keys, booked):
    """Run a caller. Before it stops, each of its keys must get three more answers."""
    starts = (f"{key}={booked[key]}" for key in keys)
    process = await asyncio.create_subprocess_exec(*command, *starts, stdin=PIPE, stdout=PIPE)

    async def count():
        async for line in process.stdout:
            booked[line.decode().strip()] += 1

    counting = asyncio.create_task(count())
    try:
        yield
        before = booked.copy()
        await until(lambda: all(booked[key] >= before[key] + 3 for key in keys))
        process.stdin.close()
        assert await process.wait() == 0, "no call has failed"
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        await counting


async def test_all_values_equal_the_model_after_three_versions(tmp_path):
    old, booked = released(), Counter()

    def worker(programs, version):
        return [programs.python, "-E", mains[version], "work", database.url]

    def caller(programs, version, keys):
        command = [programs.python, "-E", mains[version], "call", cluster.addresses("m1").app]
        return calling(command, keys, booked)

    async def roll(version):
        for name in ("m3", "m2", "m1"):
            await asyncio.to_thread(replace, cluster, name, TODAY, worker(TODAY, version))

    async with AsyncExitStack() as stack:
        mains = {version: stack.enter_context(deployed(BILLING, version)) for version in (1, 2, 3)}
        database = stack.enter_context(running_postgres())
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        cluster.up(3, partitions=6, worker=worker(old, 1), base_port=port, timeout_s=WAIT_S)
        async with caller(old, 1, [key for keys in KEYS.values() for key in keys]):
            pass
        async with caller(old, 1, KEYS[1]):
            await roll(1)  # parti is updated first
            async with caller(TODAY, 2, KEYS[2]):
                await roll(2)
                async with caller(TODAY, 3, KEYS[3]):
                    await roll(3)
        make_due(database)
        await until(lambda: not database.sql("SELECT name FROM parti_due").strip())
        async with parti.Client(cluster.addresses("m1").app) as client:
            for key, count in booked.items():
                reply = await client.send(
                    key=key, payload=b'{"call": "Account.read"}', timeout=WAIT_S
                )
                assert json.loads(reply.payload) == {"ok": [key, billing_model(count)]}
    sys.stdout.write(f"{booked.total()} calls of {len(booked)} accounts\n")
