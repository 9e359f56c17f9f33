"""Real sidecars of the role sender: they send, get no vote, and leave nothing behind."""

import asyncio
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from parti_shard.senders import sender_name
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]


def set_replace_after(harness: Harness, after_ms: int) -> None:
    policy = harness.cluster.status("m1").policy
    policy.voter_replace_after_ms = after_ms
    with harness.cluster.admin("m1") as admin:
        admin.call(admin.stub.SetPolicy, admin_pb2.SetPolicyRequest(policy=policy))


async def sends(harness: Harness, member: str) -> None:
    sent = await (await harness.sender(member)).send(key="alice")
    assert sent.outcome is Outcome.ACKNOWLEDGED


async def test_senders_send_without_a_vote_and_are_removed_when_silent(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 1) as harness:
        # Two routers would both become voters, and losing them would lose the quorum.
        for _ in range(2):
            name = await asyncio.to_thread(harness.cluster.add, sidecar_arguments=["--role=sender"])
            await sends(harness, name)
        members = await harness.members("m1")
        killed, frozen = members[sender_name("m2")], members[sender_name("m3")]
        for each in (killed, frozen):
            assert (each.sender, each.role, each.partitions_owned) == (True, "learner", 0)

        await harness.kill("m2")
        harness.pause("m3")
        await asyncio.to_thread(set_replace_after, harness, 1_000)
        for each in (killed, frozen):
            await harness.wait_member_gone(each.member_id, "m1")
        await asyncio.to_thread(set_replace_after, harness, 30_000)

        harness.resume("m3")
        await eventually(lambda: "m3" not in harness.cluster.running(), "m3 exits: it was removed")
        await asyncio.to_thread(harness.cluster.restart, "m3")
        await sends(harness, "m3")
        harness.judge()
