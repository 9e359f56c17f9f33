"""Whole clusters that were copied with their settings, or restored into another namespace."""

import asyncio
import shutil
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from parti_sidecar.main import EXIT_NEW_QUORUM
from parti_sidecar.membership.home_namespace import HOME_NAME
from tests.process.pods import Pod, join_flags, pods, running_pods, wait_voters

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

LEASE_TTL_MS = 10_000  # so that a busy machine ends no session


def in_namespace(namespace: str) -> tuple[str, str]:
    """Return the flag for a pod's name. A single member without `join` never resolves it."""
    return "--advertise-address", f"orders-0.orders-peers.{namespace}.svc:5101"


async def test_copies_with_the_settings_of_the_originals_are_refused_and_report_it(
    tmp_path: Path,
) -> None:
    names = [f"{kind}-{n}" for kind in ("pod", "copy") for n in range(3)]
    async with pods(tmp_path, *names) as everybody:
        originals, copies = everybody[:3], everybody[3:]
        await running_pods(originals, lease_ttl_ms=LEASE_TTL_MS)
        await wait_voters(originals[0], 3)
        flags = (*join_flags(originals), "--cluster-id", "uid")
        for original in originals:
            original.kill()
        for original, copy in zip(originals, copies, strict=True):
            shutil.copytree(original.data, copy.data)
            original.start(*flags)
        sessions = [(await original.wait_state("ready")).session for original in originals]
        for original, copy in zip(originals, copies, strict=True):
            copy.name = original.name
            copy.start(*flags, "--advertise-address", original.peer)
        for original, copy in zip(originals, copies, strict=True):
            await copy.wait_state("copy")
            code, (reason,) = copy.probe("/readyz")
            assert (code, original.peer in reason, "copied" in reason) == (503, True, True)
            assert "refused as a copy" in copy.log.read_text()
        assert [(await each.wait_state("ready")).session for each in originals] == sessions
        assert not any("took the place" in each.log.read_text() for each in originals)


async def leave_disk_of_shop(pod: Pod, *, recorded: bool) -> admin_pb2.Status:
    """Run a cluster in the namespace `shop`; without `recorded`, its disk is as 0.2 leaves it."""
    pod.start("--bootstrap", *in_namespace("shop"))
    before = await pod.wait_state("ready")
    pod.terminate()
    assert await pod.ended() == 0
    if not recorded:
        (pod.data / HOME_NAME).unlink()
    return before


@pytest.mark.parametrize("recorded", [True, False])
async def test_a_disk_from_another_namespace_stays_idle_until_a_quorum_is_forced(
    tmp_path: Path, *, recorded: bool
) -> None:
    async with pods(tmp_path, "orders-0") as (pod,):
        before = await leave_disk_of_shop(pod, recorded=recorded)
        pod.start(*in_namespace("drill"))
        idle = await pod.wait_state("copy", "ready")
        assert (idle.state, idle.cluster_id, idle.leader) == ("copy", before.cluster_id, 0)
        assert idle.commit_index >= before.commit_index
        code, (reason,) = pod.probe("/readyz")
        assert (code, "namespace shop" in reason) == (503, True)
        assert reason in pod.log.read_text()
        request = admin_pb2.ForceNewQuorumRequest(cluster_id=before.cluster_id)
        await asyncio.to_thread(pod.call, "ForceNewQuorum", request)
        assert await pod.ended() == EXIT_NEW_QUORUM
        pod.start(*in_namespace("drill"))
        assert (await pod.wait_state("ready")).incarnation == 1


async def test_a_disk_without_a_recorded_namespace_resumes_in_its_own(tmp_path: Path) -> None:
    async with pods(tmp_path, "orders-0") as (pod,):
        await leave_disk_of_shop(pod, recorded=False)
        pod.start(*in_namespace("shop"))
        await pod.wait_state("ready")
        assert (pod.data / HOME_NAME).read_text() == "shop"
