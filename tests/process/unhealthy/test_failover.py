"""Real members with `unhealthy_failover_ms`, each with its own route to PostgreSQL.

The tests print the longest pause of any key, and do not judge it.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

import parti
from parti_operator.admin_messages import sidecar_seen
from parti_proto import admin_pb2
from tests.process.harness import running_cluster
from tests.process.ports import HOST
from tests.process.unhealthy.routes import NFT_RULES, Route, has_own_network
from tests.process.unhealthy.worker import Counter
from tests.programs import program
from tests.support.postgres import running_postgres, running_replicated
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]
long = pytest.mark.long

MEMBERS = ("m1", "m2", "m3")
PARTITIONS, KEYS = 24, 48
WAIT_S = 120  # a busy machine can make the healthy members wait for a minute
ARGUMENTS = ("--unhealthy-failover-ms=4s", "--lease-ttl-ms=10s", "--election-ms=2s")


class Load:
    """Calls each key again and again. An entity's replies must count up without a gap or repeat."""

    def __init__(self, client, mode):
        self.answered = dict.fromkeys(map(str, range(KEYS)), 0)
        self.longest_pause_s, self.cpu_s, self.pause_s = 0.0, 0.0, 0.2
        self._client, self._mode = client, mode

    async def keep_calling(self, key):
        while True:
            began_s = time.monotonic()
            if self._mode == "entities":
                count = await self._client.entity(Counter, key, timeout=WAIT_S).add(self.cpu_s)
                assert count == self.answered[key] + 1
            else:
                await self._send_until_answered(key)
            self.answered[key] += 1
            self.longest_pause_s = max(self.longest_pause_s, time.monotonic() - began_s)
            await asyncio.sleep(self.pause_s)

    async def keep_reading(self, key, reads):
        """Read a key that nothing changes, which needs no database, and append each time."""
        while True:
            with contextlib.suppress(parti.UnknownOutcome):
                if self._mode == "entities":
                    await self._client.entity(Counter, key, timeout=WAIT_S).read()
                else:
                    await self._client.send(key=key, payload=b"read", timeout=WAIT_S)
                reads.append(time.monotonic())
            await asyncio.sleep(0.02)

    async def key_in(self, partitions):
        """Return a further key in one of these partitions."""
        for key in map("read-{}".format, range(1_000)):
            if (await self._client.locate(key=key)).partition in partitions:
                return key
        raise AssertionError(partitions)

    async def _send_until_answered(self, key):
        while True:
            with contextlib.suppress(parti.PartiError):
                return await self._client.send(key=key, payload=b"", timeout=WAIT_S)
            await asyncio.sleep(0.1)

    async def all_keys_answer(self):
        before = dict(self.answered)
        await eventually(
            lambda: all(self.answered[key] > before[key] + 1 for key in before), "all keys", WAIT_S
        )


@contextlib.asynccontextmanager
async def serving(folder, mode, url, *ports):
    """Yield a cluster under load, the load, and each member's routes to these ports."""
    async with contextlib.AsyncExitStack() as stack:
        routes, urls = {name: [] for name in MEMBERS}, dict.fromkeys(MEMBERS, url)
        for name in MEMBERS:
            for port in ports:
                routes[name].append(route := await stack.enter_async_context(Route(port)))
                urls[name] = urls[name].replace(f"{HOST}:{port}", f"{HOST}:{route.port}")
        (folder / "urls").write_text(json.dumps(urls))
        worker = [sys.executable, "-m", "tests.process.unhealthy.worker", mode]
        if mode == "go":
            worker = go_worker_app(Path(__file__).with_name("worker_go"))
        options = {"arguments": ARGUMENTS, "worker": [*worker, str(folder / "urls")]}
        harness = await stack.enter_async_context(
            running_cluster(folder, len(MEMBERS), partitions=PARTITIONS, **options)
        )
        client = await stack.enter_async_context(parti.Client(harness.cluster.addresses("m2").app))
        load = Load(client, mode)
        async with asyncio.TaskGroup() as group:
            callers = [group.create_task(load.keep_calling(key)) for key in load.answered]
            for name in MEMBERS:
                await health_of(harness, name, lambda health: health.passing_ms > 4_000)
            load.longest_pause_s = 0.0
            yield harness, load, routes
            await load.all_keys_answer()
            for caller in callers:
                caller.cancel()


async def health_of(harness, name, holds):
    async with asyncio.timeout(WAIT_S):
        while not holds(health := (await harness.status(name)).worker_health):  # noqa: ASYNC110
            await asyncio.sleep(0.25)
    return health


async def epochs(harness):
    return [row.epoch for row in await harness.table("m1")]


async def assert_is_named(harness, name, check):
    """Assert that everything that a person or the operator reads has the member and the check."""
    with harness.cluster.admin("m1") as admin:
        request = admin_pb2.ExplainPartitionRequest(partition=0)
        reply = await asyncio.to_thread(admin.call, admin.stub.ExplainPartition, request)
    assert f"{name} is unhealthy and has given up its partitions ({check}: " in reply.explanation
    address = harness.cluster.addresses(name).admin
    command = [sys.executable, "-m", "parti_cli.main", "members", "--addr", address]
    printed = await asyncio.to_thread(
        subprocess.check_output, command, text=True, stderr=subprocess.STDOUT
    )
    lines = [line for line in printed.splitlines() if "unhealthy" in line]
    assert [name in line for line in lines] == [True, True], printed
    assert check in lines[1]
    assert await harness.metric(name, "parti_worker_unhealthy", check=check) == 1
    assert await harness.metric(name, "parti_unhealthy_failovers_total") == 1
    seen = sidecar_seen(await harness.status(name))
    assert (seen.unhealthy, seen.failed_check.partition(":")[0]) == (True, check)


def in_own_network(test):
    """Run a test again, in a network namespace that has only loopback."""
    if os.geteuid() != 0:
        pytest.skip("network namespaces and nftables need root")
    script = f'{program("ip")} link set lo up && exec "$@"'
    again = [sys.executable, "-m", "pytest", "-qs", "-m", "long", test.nodeid]
    command = ["unshare", "--net", "sh", "-c", script, "sh", *again]
    subprocess.run(command, check=True, cwd=test.config.rootpath)


@pytest.mark.parametrize(
    ("mode", "fault"),
    [
        ("entities", "silent"),
        *(
            pytest.param(mode, fault, marks=long)
            for mode in ("entities", "function", "go")
            for fault in NFT_RULES
        ),
    ],
)
async def test_a_member_that_alone_loses_the_database_gives_up_and_returns(
    mode, fault, tmp_path, request
):
    if fault in NFT_RULES and not has_own_network():
        await asyncio.to_thread(in_own_network, request.node)
        return
    with running_postgres() as postgres:
        async with serving(tmp_path, mode, postgres.url, postgres.port) as (harness, load, routes):
            share = await harness.owned("m3", "m1")
            await routes["m3"][0].fail(fault)
            await load.all_keys_answer()
            print(f"{mode}, {fault}: the longest pause was {load.longest_pause_s:.1f} s")  # noqa: T201
            assert not await harness.owned("m3", "m1")
            await assert_is_named(
                harness, "m3", "database" if mode == "entities" else "health check"
            )
            await routes["m3"][0].heal()
            await health_of(harness, "m3", lambda health: not health.unhealthy)
            await harness.wait_spread(len(MEMBERS), PARTITIONS)
            assert await harness.owned("m3", "m1") == share


@long
@pytest.mark.parametrize("mode", ["entities", "function"])
async def test_a_member_that_still_answers_reads_from_memory_gives_up(mode, tmp_path):
    with running_postgres() as postgres:
        async with serving(tmp_path, mode, postgres.url, postgres.port) as (harness, load, routes):
            key, reads = await load.key_in(await harness.owned("m3", "m1")), []
            async with asyncio.TaskGroup() as group:
                reader = group.create_task(load.keep_reading(key, reads))
                await eventually(lambda: reads, "the first read")
                await routes["m3"][0].fail("silent")
                await health_of(harness, "m3", lambda health: health.check)
                reads.clear()
                await eventually(lambda: len(reads) > 2, "reads without the database")
                assert not (await harness.status("m3")).worker_health.given_up
                await load.all_keys_answer()
                reader.cancel()
            print(f"{mode}, with reads: the longest pause was {load.longest_pause_s:.1f} s")  # noqa: T201
            assert not await harness.owned("m3", "m1")


@long
@pytest.mark.alone
async def test_a_member_that_starts_without_its_database_gets_no_partitions(tmp_path):
    with running_postgres() as postgres:
        async with serving(tmp_path, "function", postgres.url, postgres.port) as running:
            harness, _, routes = running
            await asyncio.to_thread(harness.cluster.stop_gracefully, "m3")
            await harness.wait_spread(2, PARTITIONS)
            before = await epochs(harness)
            await routes["m3"][0].fail("closed")
            await asyncio.to_thread(harness.cluster.start_ended)
            await health_of(harness, "m3", lambda health: health.unhealthy)
            assert await epochs(harness) == before
            await routes["m3"][0].heal()
            await health_of(harness, "m3", lambda health: not health.unhealthy)
            await harness.wait_spread(len(MEMBERS), PARTITIONS)


async def stays(harness, before, seconds):
    for _ in range(seconds):
        assert await epochs(harness) == before
        await asyncio.sleep(1)


@long
@pytest.mark.alone
@pytest.mark.parametrize("fault", ["closed", "silent"])
async def test_an_outage_for_all_moves_nothing(fault, tmp_path):
    with running_postgres() as postgres:
        async with serving(tmp_path, "entities", postgres.url, postgres.port) as running:
            (harness, _, routes), before = running, await epochs(running[0])
            for name in MEMBERS:
                await routes[name][0].fail(fault)
                await stays(harness, before, 1)
            for name in MEMBERS:
                await health_of(harness, name, lambda health: health.unhealthy)
            for name in MEMBERS:
                await routes[name][0].heal()
                await stays(harness, before, 8)


@long
@pytest.mark.alone
async def test_a_failover_of_the_database_moves_nothing(tmp_path):
    with running_replicated() as servers:
        async with serving(tmp_path, "entities", servers.fresh_url()) as (harness, load, _):
            before = await epochs(harness)
            await asyncio.to_thread(servers.primary.crash)
            await health_of(harness, "m1", lambda health: health.unhealthy)
            await asyncio.to_thread(servers.fail_over)
            await load.all_keys_answer()
            await stays(harness, before, 8)


@long
@pytest.mark.alone
@pytest.mark.parametrize("of", ["workers", "database"])
async def test_an_overload_of_all_moves_nothing(of, tmp_path):
    with running_postgres() as postgres:
        async with serving(tmp_path, "entities", postgres.url, postgres.port) as running:
            (harness, load, routes), before = running, await epochs(running[0])
            for delay_s in (0.2, 0.5, 2.5, 0):
                load.cpu_s = min(delay_s / 2, 0.2) if of == "workers" else 0
                for name in MEMBERS:
                    routes[name][0].delay_s = delay_s if of == "database" else 0
                await stays(harness, before, 8)
