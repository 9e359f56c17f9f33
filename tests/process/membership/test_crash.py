"""Unplanned failures: kill -9 of an owner, the leader or all; frozen processes; a lost disk.

Every test checks the safety rules of `history`, and adds its own expectations.
"""

import asyncio
import time
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from tests.process.harness import WAIT_S, Harness, running_cluster
from tests.process.history import Outcome
from tests.process.load import PARTITIONS, Load, settled
from tests.process.membership.crash_helpers import LOST_REASONS, send_to_all, wait_for_voters
from tests.process.recorder import boottime_ns, read_executions
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

SERVED_AGAIN_S_MAX = 8.0  # at least 2.04 s of lease plus an election, on a shared machine


async def wait_owner_of_nothing(harness: Harness, member_id: int, asked: str) -> None:
    """Wait until the member owns no partition in the table of `asked`."""
    deadline = time.monotonic() + WAIT_S
    while any(each.owner == member_id for each in await harness.table(asked)):
        assert time.monotonic() < deadline, f"{member_id:x} still owns partitions"
        await asyncio.sleep(0.05)


@pytest.mark.parametrize("role", ["follower", "leader"])
async def test_kill_9_under_load(tmp_path: Path, role: str) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        await wait_for_voters(harness, "m1", 3)
        leader = await harness.leader("m1")
        victim = leader if role == "leader" else next(n for n in ("m2", "m3") if n != leader)
        survivors = [name for name in ("m1", "m2", "m3") if name != victim]
        victim_id = (await harness.status(victim)).member_id
        senders = [await harness.sender(name) for name in survivors]
        async with Load(senders):
            await settled(senders[0], 50)
            await harness.kill(victim)
            killed_at = time.monotonic()
            await wait_owner_of_nothing(harness, victim_id, survivors[0])
            await harness.wait_settled()
            assert time.monotonic() - killed_at < SERVED_AGAIN_S_MAX
            await settled(senders[0], 50)
        await send_to_all(harness, survivors[1])
        verdict = harness.judge()
        assert verdict.outcomes[Outcome.REFUSED] == 0, f"\n{verdict}"
        assert set(verdict.reasons) <= LOST_REASONS, f"\n{verdict}"


async def test_a_frozen_owner_refuses_when_it_wakes(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        await wait_for_voters(harness, "m1", 3)
        leader = await harness.leader("m1")
        victim, witness = [name for name in ("m1", "m2", "m3") if name != leader]
        victim_id = (await harness.status(victim)).member_id
        senders = [await harness.sender(leader), await harness.sender(witness)]
        own = await harness.sender(victim)
        async with Load(senders):
            await settled(senders[0], 50)
            epochs = {each.partition: each.epoch for each in await harness.table(victim)}
            harness.pause(victim, Part.SIDECAR)
            # These reach the frozen process's sockets and are read when it wakes.
            mine = [own.send(partition=number, timeout_s=20) for number in range(PARTITIONS)]
            waiting = asyncio.gather(*mine)
            await wait_owner_of_nothing(harness, victim_id, witness)
            await settled(senders[1], 100)
            woken_ns = boottime_ns()
            harness.resume(victim, Part.SIDECAR)
            late = await waiting
        await send_to_all(harness, victim)
        harness.judge()
        # Its own clients are served, or get an unknown outcome if gRPC closed the silent
        # connection.
        assert {each.outcome for each in late} <= {Outcome.ACKNOWLEDGED, Outcome.UNKNOWN}, late
        after = [e for e in read_executions(harness.notes) if e.enter_ns > woken_ns]
        stale = [e for e in after if e.member == victim and e.epoch <= epochs[e.partition]]
        assert not stale, stale


async def test_a_frozen_pod_finishes_late_under_its_old_epoch(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        await wait_for_voters(harness, "m1", 3)
        leader = await harness.leader("m1")
        victim, witness = [name for name in ("m1", "m2", "m3") if name != leader]
        victim_id = (await harness.status(victim)).member_id
        theirs = await harness.owned(victim, witness)
        inside, outside = await harness.sender(victim), await harness.sender(witness)
        slow = [
            asyncio.create_task(sender.send(partition=number, order="sleep 2500"))
            for sender, number in zip((inside, outside), theirs, strict=False)
        ]
        before = harness.executions_count()
        await eventually(lambda: harness.executions_count() == before + len(slow), "both inside")
        async with Load([outside]):
            harness.pause(victim)
            await wait_owner_of_nothing(harness, victim_id, witness)
            await settled(outside, 100)
            harness.resume(victim)
            from_inside, from_outside = await asyncio.gather(*slow)
        await send_to_all(harness, victim)
        verdict = harness.judge()
        assert len(verdict.thawed) >= len(slow)
        newest = {each.partition: each.epoch for each in await harness.table(witness)}
        assert all(each.epoch < newest[each.partition] for each in verdict.thawed)
        # A sender on the frozen sidecar gets the old epoch, which `judge` has checked, or an
        # unknown outcome. A sender on another sidecar is notified when the session ends.
        assert from_inside.outcome in {Outcome.ACKNOWLEDGED, Outcome.UNKNOWN}
        assert (from_outside.outcome, from_outside.reason) == (Outcome.UNKNOWN, "OWNER_LOST")


async def test_the_cluster_recovers_after_all_members_are_killed(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        await wait_for_voters(harness, "m1", 3)
        senders = await harness.senders_everywhere()
        async with Load(senders, timeout_s=3):
            await settled(senders[0], 100)
            epochs = {each.partition: each.epoch for each in await harness.table("m1")}
            await harness.kill("m1", "m2", "m3")
        await asyncio.to_thread(harness.cluster.start_ended)
        await harness.wait_settled()
        for name in ("m1", "m2", "m3"):
            await send_to_all(harness, name)
        verdict = harness.judge()
        assert verdict.outcomes[Outcome.ACKNOWLEDGED] > 3 * PARTITIONS
        after = {each.partition: each.epoch for each in await harness.table("m1")}
        assert all(after[number] > epoch for number, epoch in epochs.items())


async def test_a_lost_disk_means_a_new_member(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        await wait_for_voters(harness, "m1", 3)
        lost_id = (await harness.status("m3")).member_id
        senders = [await harness.sender("m1"), await harness.sender("m2")]
        async with Load(senders):
            await harness.kill("m3")
            await asyncio.to_thread(harness.cluster.start, ["m3"], lose_disk=True)
            await asyncio.to_thread(harness.cluster.wait_ready, ["m3"])
            await asyncio.to_thread(harness.cluster.start_ended)  # its worker
            new_id = (await harness.status("m3")).member_id
            assert new_id != lost_id
            await wait_owner_of_nothing(harness, lost_id, "m1")
            await harness.wait_member_gone(lost_id, asked="m1")
            await settled(senders[0], 100)
        await harness.wait_settled()
        await send_to_all(harness, "m3")
        verdict = harness.judge()
        assert verdict.outcomes[Outcome.REFUSED] == 0, f"\n{verdict}"
