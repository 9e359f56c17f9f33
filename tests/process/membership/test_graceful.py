"""Planned changes under load: growth, shrinking and rolling restarts. No message may fail."""

import asyncio
import subprocess
import sys
import time
import urllib.error
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from parti_proto import app_pb2
from tests.process.harness import WAIT_S, Harness, running_cluster
from tests.process.history import Outcome
from tests.process.load import PARTITIONS, Load, settled

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


def expect_no_failure(harness: Harness) -> None:
    verdict = harness.judge()
    assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"


@pytest.mark.parametrize("members", [3, 5])
async def test_steady_load_is_spread_and_all_acknowledged(tmp_path: Path, members: int) -> None:
    async with running_cluster(tmp_path, members) as harness:
        senders = await harness.senders_everywhere()
        async with Load(senders):
            await asyncio.gather(*(settled(sender, 150) for sender in senders))
        table = await harness.table("m1")
        counts = [sum(each.owner == owner for each in table) for owner in {p.owner for p in table}]
        assert len(counts) == members
        assert max(counts) - min(counts) <= 1
        expect_no_failure(harness)


@pytest.mark.slow
async def test_a_member_joins_under_load(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        senders = await harness.senders_everywhere()
        async with Load(senders) as load:
            name = await asyncio.to_thread(harness.cluster.add)
            joined = await harness.sender(name)
            load.join(joined)
            async with asyncio.timeout(20):
                while len(await harness.owned(name, "m1")) < PARTITIONS // 4:
                    await settled(joined, 10)
            await settled(joined, 50)
        expect_no_failure(harness)


async def test_members_stop_gracefully_under_load(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 4) as harness:
        senders = await harness.senders_everywhere()
        async with Load(senders) as load:
            # m1 bootstrapped, so it leads
            for name, sender in (("m4", senders[3]), ("m1", senders[0])):
                await settled(sender, 20)
                load.leave(sender)
                await asyncio.to_thread(harness.cluster.stop_gracefully, name)
                await settled(senders[1], 50)
            await harness.wait_settled()
            await settled(senders[2], 50)
        expect_no_failure(harness)


@pytest.mark.slow
async def test_the_quorum_outlasts_a_slow_handover_when_all_members_stop(tmp_path: Path) -> None:
    arguments = ["--handover-ms", "5000", "--move-patience-ms", "0"]
    async with running_cluster(tmp_path, 3, arguments=arguments) as harness:
        sender, (partition, *_) = await harness.sender("m3"), await harness.owned("m3", "m3")
        await sender.send(partition=partition, order="keep")
        stop = partial(asyncio.to_thread, harness.cluster.stop_gracefully)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(stop("m3"))
            await harness.wait_phase(partition, app_pb2.PHASE_REVOKING, "m1")
            await asyncio.gather(stop("m1"), stop("m2"))
        await harness.wait_log("m3", "handing over partitions", "owned=0")


async def test_a_rolling_restart_fails_nothing(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        senders = await harness.senders_everywhere(retry=True)
        async with Load(senders):
            for name in ("m3", "m2", "m1"):
                await asyncio.to_thread(harness.cluster.restart, name)
                await harness.wait_settled()
                await settled(senders[0], 50)
        assert harness.judge().changes_of_epoch > 2 * PARTITIONS
        expect_no_failure(harness)


async def test_a_member_is_removed_under_load(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        senders = await harness.senders_everywhere()
        async with Load(senders[:2]):
            await asyncio.to_thread(harness.cluster.remove, "m3")
            await settled(senders[0], 50)
            assert "m3" not in await harness.members("m1")
        expect_no_failure(harness)


async def test_a_member_prepares_to_stop_under_load(tmp_path: Path) -> None:
    """This is the preStop hook's call; the member's application keeps sending."""
    async with running_cluster(tmp_path, 3) as harness:
        await wait_voters(harness, "m1", 3)
        leader = await harness.leader("m1")
        other = "m2" if leader == "m1" else "m1"
        senders = await harness.senders_everywhere()
        async with Load(senders) as load:
            await settled(senders[0], 20)
            arguments = ["--addr", harness.cluster.addresses(leader).admin, "--wait", "20s"]
            await asyncio.to_thread(run_cli, "prepare-to-stop", *arguments)
            status = await harness.status(leader)
            assert (status.state, status.drained) == ("draining", True)
            assert status.leader not in (0, status.member_id)
            assert await harness.owned(leader, other) == []
            assert await asyncio.to_thread(probe, harness, leader, "readyz") == 503
            assert await asyncio.to_thread(probe, harness, leader, "healthz") == 200
            index = harness.cluster.running().index(leader)
            await settled(senders[index], 50)  # it forwards for its application
            load.leave(senders[index])
            started = time.monotonic()
            await asyncio.to_thread(harness.cluster.stop_gracefully, leader)
            assert time.monotonic() - started < 5
            await settled(senders[index - 1], 20)
        expect_no_failure(harness)


def run_cli(*arguments: str) -> None:
    command = [sys.executable, "-m", "parti_cli.main", *arguments]
    subprocess.run(command, env=import_path_environment(), check=True, timeout=30)


def probe(harness: Harness, member: str, path: str) -> int:
    try:
        url = f"http://{harness.cluster.addresses(member).http}/{path}"
        with urllib.request.urlopen(url, timeout=5) as answer:
            status: int = answer.status
    except urllib.error.HTTPError as error:
        with error:
            status = error.code
    return status


async def wait_voters(harness: Harness, asked: str, count: int) -> None:
    deadline = time.monotonic() + WAIT_S
    while sum(each.role == "voter" for each in (await harness.members(asked)).values()) < count:
        assert time.monotonic() < deadline, "too few voters"
        await asyncio.sleep(0.05)
