"""Maps in a cluster with PostgreSQL: under faults, and beside the last release."""

import asyncio
import itertools
import random
import signal

import pytest

import parti
from parti_cli.dev.processes import send_signal, wait_ended
from tests.bench.entities import large_maps
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.faults import Faults
from tests.parti.entities.maps import shelves
from tests.parti.entities.maps.generator import ENTITIES, Traffic
from tests.parti.entities.tapped import select
from tests.parti.entities.tells import hosted_couriers
from tests.parti.entities.tells.couriers import Log
from tests.process.upgrades.roll_steps import replace
from tests.released import seen
from tests.released.programs import TODAY, released
from tests.support.postgres import running_postgres
from tests.support.seeds import chosen_seeds
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

MEMBERS = ["m1", "m2", "m3"]


@pytest.fixture(scope="module")
def postgres():
    with running_postgres() as server:
        yield server


async def check_during(cluster, traffic, steps):
    """Send the traffic through m1 until the steps have run, and compare it with the model."""

    async def work():
        for step in steps:
            await traffic.send(client)
            await asyncio.to_thread(step)

    async with parti.Client(cluster.addresses("m1").app) as client, traffic.watching(client):
        working = asyncio.ensure_future(work())
        while not working.done():
            await traffic.send(client)
            await asyncio.sleep(0.05)
        await working
        await traffic.check(client)


async def owner_of(cluster, key):
    async with parti.Client(cluster.addresses("m1").app) as client:
        return (await client.locate(key=key)).owner_name


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=3))
async def test_a_map_equals_a_dict_under_faults_and_a_release(postgres, seed):
    url, chance = postgres.fresh_url(), random.Random(seed)
    with cluster_on(url, shelves.__name__) as cluster:
        faults = Faults(cluster, postgres, chance)
        plan = [faults.split, faults.kill_worker, faults.kill, faults.crash_database]
        steps = [
            lambda fault=fault: fault(asyncio.run(owner_of(cluster, ENTITIES[0])))
            for fault in chance.sample(plan, len(plan))
        ]
        newer = TODAY.with_sdk(shelves.__name__, url, "offset")
        steps += [lambda name=name: replace(cluster, name, TODAY, newer) for name in MEMBERS]
        await check_during(cluster, Traffic(seed), steps)


@pytest.mark.external
async def test_calls_of_an_entity_with_entries_wait_while_the_last_release_owns_it(postgres):
    url, old, names = postgres.fresh_url(), released(), map(str, itertools.count())

    async def deploy(programs):
        worker = programs.with_sdk(seen.__name__, url)
        with cluster._changing() as state:
            state.worker_command = worker
        await asyncio.to_thread(cluster.reload_workers)

    def add(key):
        return client.entity(seen.Seen, key, timeout=WAIT_S).add(next(names))

    async def rows():
        return (await select(url, "SELECT count(*) FROM parti_entity WHERE kind ^@ '~'"))[0][0]

    async def attempts():
        query = "SELECT 1 FROM parti_due WHERE position('has no kind' IN call) > 0"
        return await select(url, query)

    with cluster_on(url, seen.__name__, members=1, programs=old) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:
            assert [await add(key) for key in ("dict", "map")] == [(1, False)] * 2
            await deploy(TODAY)
            assert [await add(key) for key in ("map", "gone")] == [(2, True), (1, True)]
            await client.entity(seen.Seen, "gone").forget()
            await deploy(old)
            waiting = asyncio.create_task(add("map"))
            assert await add("dict") == (2, False)
            await eventually(attempts, "the old worker's attempt to delete the rows", WAIT_S)
            with pytest.raises(parti.NotExecuted, match="does not declare"):
                await client.entity(seen.Seen, "map", timeout=2).add("too late")
            assert not waiting.done()
            assert await rows() == 3
            await deploy(TODAY)
            assert await waiting == (3, True)

            async def are_deleted():
                return await rows() == 3 and not await attempts()

            await eventually(are_deleted, "the deletion of the rows", WAIT_S)


@pytest.mark.external
async def test_such_calls_wait_at_a_host_of_the_last_release_and_run_at_an_updated_one(postgres):
    url, hosted = postgres.fresh_url(), TODAY.with_sdk(hosted_couriers.__name__)
    with cluster_on(url, members=1, programs=released(), hosted=hosted) as cluster:
        await large_maps.fill(url, "Log", 1)
        async with parti.Client(cluster.addresses("m1").app) as client:
            assert await client.entity(Log, "without entries", timeout=WAIT_S).read() == {}
            entity = client.entity(Log, "1", timeout=WAIT_S)
            waiting = asyncio.gather(entity.receive("a", 7, ""), entity.read())
            with pytest.raises(parti.NotExecuted, match="does not declare"):
                await client.entity(Log, "1", timeout=2).read()
            assert not waiting.done()
            with cluster._changing() as state:
                state.worker_command = [*hosted, "entries"]
            host = cluster.member("m1").host
            send_signal(host, signal.SIGTERM)
            assert await asyncio.to_thread(wait_ended, host, WAIT_S)
            await asyncio.to_thread(cluster.reload_workers)  # which starts today's host
            await waiting
            assert await entity.read() == {"a": [7]}
            assert len(await select(url, "SELECT 1 FROM parti_entity WHERE kind ^@ '~'")) == 1


async def test_small_and_large_maps_are_compared(postgres):
    assert "CPU ratio" in await large_maps.small_and_large(postgres, 200, turns=10)
