"""An entity's method that ends its Python worker is not repeated for ever, and is reported."""

from __future__ import annotations

from contextlib import suppress

import pytest

import parti
from tests.process.harness import eventually, running_cluster
from tests.process.limits.fatal_entity import Fatal
from tests.released.programs import TODAY

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]


def cluster_of(folder, members):
    worker = TODAY.with_sdk("tests.process.limits.fatal_entity")
    return running_cluster(folder, members, arguments=("--worker-grace-ms", "200"), worker=worker)


async def workers_lost(harness):
    members = harness.cluster.running()
    return sum([await harness.metric(member, "parti_workers_lost_total") for member in members])


async def test_a_fatal_call_is_counted_and_a_subscription_of_its_entity_survives(tmp_path):
    async with (
        cluster_of(tmp_path, 3) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):

        async def reported():
            with suppress(AssertionError):  # the metric appears with the worker's first report
                return await harness.metric("m1", "parti_entity_crashes_total") == 0

        await eventually(reported, "the counter is 0")
        entity = client.entity(Fatal, "a", timeout=60)
        async for count in entity.follow(crash=False):
            if count == 1:
                break
            with pytest.raises(parti.UnknownOutcome, match="two workers died"):
                await entity.crash()
            assert await harness.metric("m1", "parti_entity_crashes_total") == 1
            await entity.add()
        assert (count, await workers_lost(harness)) == (1, 2)
        log = harness.cluster.files.log("m1", "sidecar").read_text(encoding="utf-8")
        assert "a second worker died with the same call" in log


@pytest.mark.long
async def test_a_fatal_subscription_ends_only_three_of_four_workers(tmp_path):
    async with (
        cluster_of(tmp_path, 4) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        entity = client.entity(Fatal, "a", timeout=60)
        with pytest.raises(parti.UnknownOutcome, match="3 workers died"):
            _ = [count async for count in entity.follow(crash=True)]
        assert await entity.add() == 1
        assert await workers_lost(harness) == 3
