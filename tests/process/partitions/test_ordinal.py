"""With the strategy `ordinal`, a partition is lent while its member is away, and returns."""

import asyncio

import pytest

from parti_proto import admin_pb2
from tests.process.harness import running_cluster
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]


async def test_a_partition_is_lent_and_returns_also_to_a_new_disk(tmp_path):
    async with running_cluster(tmp_path, 3, partitions=3) as harness:
        cluster, policy = harness.cluster, (await harness.status("m1")).policy
        policy.strategy, policy.partition_cooldown_ms = "ordinal", 0
        with cluster.admin("m1") as admin:
            request = admin_pb2.SetPolicyRequest(policy=policy)
            await asyncio.to_thread(admin.call, admin.stub.SetPolicy, request)
        for partition, member in enumerate(("m3", "m1", "m2")):
            await harness.wait_owner(partition, member, "m1")

        async def is_lent():
            rows = await harness.table("m1")
            return rows[2].owner in (rows[0].owner, rows[1].owner)

        async def has_returned():
            return (await harness.table("m1"))[2].owner == (await harness.status("m2")).member_id

        for lose_disk in (False, True):
            before = await harness.table("m1")
            await asyncio.to_thread(cluster.stop_gracefully, "m2")
            await eventually(is_lent, "another member owns the partition")
            await asyncio.to_thread(cluster.start, ["m2"], lose_disk=lose_disk)
            await asyncio.to_thread(cluster.wait_ready, ["m2"])
            await asyncio.to_thread(cluster.start_ended)  # its worker
            await eventually(has_returned, "the partition has returned", 60)
            after = await harness.table("m1")
            assert (after[2].owner != before[2].owner) == lose_disk
            assert after[:2] == before[:2]
