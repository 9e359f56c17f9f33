"""Random tells in a cluster with PostgreSQL: under faults, and in a roll from the last release."""

import asyncio
import contextlib
import random

import pytest

import parti
from parti_cli.dev import entity_host
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.faults import Faults
from tests.parti.entities.tells.generator import Traffic, differences
from tests.process.upgrades.roll_steps import replace
from tests.released.programs import TODAY, released
from tests.support.postgres import running_postgres
from tests.support.seeds import chosen_seeds

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

COURIERS = "tests.parti.entities.tells.couriers"
HOSTED = TODAY.with_sdk("tests.parti.entities.tells.hosted_couriers")
# Some commits that save tells take longer than the overlap of polls.
SLOW_COMMITS = """SET search_path = {};
CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN PERFORM pg_sleep(1.2) WHERE random() < 0.005; RETURN NULL; END $$;
CREATE TRIGGER delay AFTER INSERT ON parti_due EXECUTE FUNCTION delay()"""

behind_the_host_too = pytest.mark.parametrize("hosted", [(), HOSTED], ids=["python", "host"])


@pytest.fixture(scope="module")
def postgres():
    with running_postgres() as server:
        yield server


async def send_during(cluster, traffic, steps):
    """Send tells through m1 until the steps have run, and return what has taken effect."""

    async def keep_sending():
        while not working.done():
            await traffic.send(client)
            await asyncio.sleep(0.15)

    async def work():
        for step in steps:
            await asyncio.sleep(0.5)  # so that tells are on their way
            await asyncio.to_thread(step)

    async with parti.Client(cluster.addresses("m1").app) as client:
        working = asyncio.ensure_future(work())
        await asyncio.gather(working, keep_sending())
        with contextlib.suppress(TimeoutError):  # the differences then say what is missing
            async with asyncio.timeout(WAIT_S):
                while not traffic.is_complete(await traffic.received(client)):  # noqa: ASYNC110
                    await asyncio.sleep(0.3)
        return await traffic.received(client)


@pytest.mark.seeded
@behind_the_host_too
@pytest.mark.parametrize("seed", chosen_seeds(1, new=3))
async def test_each_tell_runs_once_and_in_order_under_faults(postgres, seed, hosted):
    url, chance = postgres.fresh_url(), random.Random(seed)
    chances = {"error": 0.005, "declined": 0.005, "pause": 0.03, "slow": 0.02, "stuck": 0.001}
    traffic = Traffic(seed, chances)
    with cluster_on(url, COURIERS, hosted=hosted) as cluster:
        postgres.sql(SLOW_COMMITS.format(url.rpartition("=")[2]))
        faults = Faults(cluster, postgres, chance)
        plan = chance.sample(
            [faults.move, faults.move, faults.split, faults.kill_worker, faults.kill], 5
        )
        steps = [lambda fault=fault: fault(chance.choice(["m1", "m2", "m3"])) for fault in plan]
        received = await send_during(cluster, traffic, steps)
    assert not differences(received, traffic.expected()), f"replay it with PARTI_SEED={seed}"


@pytest.mark.external
@behind_the_host_too
async def test_a_roll_from_the_last_release_runs_each_tell_once_and_in_order(
    postgres, hosted, monkeypatch
):
    chances = {"error": 0.02, "declined": 0.005, "pause": 0.03, "slow": 0.02}
    url, old, traffic = postgres.fresh_url(), released(), Traffic(0, chances)

    def step(name, programs):
        monkeypatch.setattr(entity_host, "OWN_PROGRAM", (programs.python, "-I", "-m"))
        replace(cluster, name, programs, hosted or programs.with_sdk(COURIERS, url))

    with cluster_on(url, COURIERS, programs=old, hosted=hosted) as cluster:
        steps = [lambda name=name: step(name, TODAY) for name in ("m3", "m2", "m1")]
        received = await send_during(cluster, traffic, steps)
    assert not differences(received, traffic.expected())
