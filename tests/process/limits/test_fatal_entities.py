"""An entity's method that hangs or ends its Python worker stays local, and is reported."""

import asyncio
import itertools
import json
from contextlib import suppress

import aiohttp
import pytest

import parti
from tests.process.harness import PARTITIONS, running_cluster
from tests.process.limits.fatal_entity import Fatal
from tests.process.limits.restarts import once_served, restarting
from tests.released.programs import TODAY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]


def cluster_of(folder, members):
    worker = TODAY.with_sdk("tests.process.limits.fatal_entity")
    return running_cluster(folder, members, worker=worker)


async def workers_lost(harness):
    members = harness.cluster.running()
    return sum([await harness.metric(member, "parti_workers_lost_total") for member in members])


async def test_a_fatal_call_is_counted_and_its_entity_is_served_again(tmp_path):
    async with (
        cluster_of(tmp_path, 3) as harness,
        restarting(harness),
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):

        async def reported():
            with suppress(AssertionError):  # the metric appears with the worker's first report
                return await harness.metric("m1", "parti_entity_crashes_total") == 0

        await eventually(reported, "the counter is 0")
        entity = client.entity(Fatal, "a", timeout=60)
        with pytest.raises(parti.UnknownOutcome, match="two workers died"):
            await entity.crash()
        assert await harness.metric("m1", "parti_entity_crashes_total") == 1
        assert (await once_served(entity.add), await workers_lost(harness)) == (1, 2)
        log = harness.cluster.files.log("m1", "sidecar").read_text(encoding="utf-8")
        assert "a second worker died with the same call" in log


async def test_a_fatal_subscription_ends_only_two_workers(tmp_path):
    async with (
        cluster_of(tmp_path, 3) as harness,
        restarting(harness),
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        entity = client.entity(Fatal, "a", timeout=60)
        with pytest.raises(parti.UnknownOutcome, match="two workers died"):
            _ = [count async for count in entity.follow()]
        assert await once_served(entity.add) == 1
        assert await workers_lost(harness) == 2


async def test_the_backlog_of_a_stuck_entity_keeps_its_order_and_lets_other_calls_pass(tmp_path):
    partition, gate = parti.partition_of("a", PARTITIONS), tmp_path / "gate"
    keys = map(str, itertools.count())
    neighbor = next(key for key in keys if parti.partition_of(key, PARTITIONS) == partition)
    async with (
        cluster_of(tmp_path, 1) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        entity = client.entity(Fatal, "a", timeout=120)
        assert await entity.add() == 1
        # These calls are more than the partition's window holds, also when it is doubled.
        backlog = asyncio.gather(entity.wait_for(str(gate)), *(entity.add() for _ in range(600)))
        try:
            for count in (1, 2):  # the first call may be sent before the backlog
                assert await client.entity(Fatal, neighbor, timeout=30).add() == count
                assert await client.entity(Fatal, "a", timeout=30).read() == 1
        finally:
            gate.touch()
            results = await backlog
        assert results == [None, *range(2, 602)]


async def test_http_callers_leave_room_beside_a_stuck_entity_and_learn_of_a_death(tmp_path):
    assert parti.partition_of("a", PARTITIONS) != parti.partition_of("c", PARTITIONS)
    crowded, events = {"Parti-Crowded": "1"}, {"Accept": "text/event-stream"}
    async with cluster_of(tmp_path, 1) as harness, aiohttp.ClientSession() as session:

        async def post(method, key, headers=None, timeout_ms=600_000):
            url = f"http://{harness.cluster.addresses('m1').http}/v1/entities/Fatal/{method}"
            query = {"key": key, "timeout_ms": timeout_ms}
            async with (
                asyncio.timeout(30),
                session.post(url, params=query, headers=headers, json=[]) as answer,
            ):
                return answer.headers.get("parti-reason"), await answer.text()

        async def is_refused():
            return (await post("add", "a", crowded, 300))[0] == "OVERLOADED"

        await post("add", "a")
        stuck = asyncio.ensure_future(post("hang", "a"))
        await eventually(is_refused, "the entity counts as slow")
        for headers in (crowded, crowded | events):
            assert (await post("add", "a", headers))[0] == "OVERLOADED"
            assert (await post("add", "c", headers))[0] is None
        stuck.cancel()
        _, text = await post("follow", "c", events)
        assert "worker_died_ms" in json.loads(text.rpartition("data:")[2])
        await harness.kill("m1")
