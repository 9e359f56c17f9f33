"""Cloned machines and copied disks: two processes with one member id."""

import asyncio
import shutil
from pathlib import Path

import pytest

from parti_sidecar.main import EXIT_CANNOT_START
from tests.process.pods import Pod, join_flags, pods, running_pods

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


def log_of(pod: Pod) -> str:
    return pod.log.read_text(encoding="utf-8")


async def test_machines_from_an_image_in_which_a_sidecar_had_run_become_two_members(
    tmp_path: Path,
) -> None:
    async with pods(tmp_path, "pod-0", "image", "pod-1", "pod-2") as all_pods:
        first, image, *clones = all_pods
        await running_pods([first])
        image.start()
        in_image = await image.wait_state("waiting")
        image.kill()
        for pod in clones:
            shutil.copytree(image.data, pod.data)
            pod.start(*join_flags([first]), "--cluster-id", "uid")
        ids = {(await pod.wait_state("ready")).member_id for pod in clones}
        assert len(ids | {in_image.member_id}) == 3
        assert set(first.members()) == {"pod-0", "pod-1", "pod-2"}


async def test_a_copy_of_a_member_is_refused_and_takes_nothing_from_it(tmp_path: Path) -> None:
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2", "copy") as all_pods:
        *members, copy = all_pods
        original = members[2]
        await running_pods(members)
        original.kill()
        shutil.copytree(original.data, copy.data)
        flags = (*join_flags(members), "--cluster-id", "uid")
        original.start(*flags)
        before = await original.wait_state("ready")
        await original.wait_probe("/readyz")
        opened = log_of(original).count("session opened")
        copy.start(*flags)
        refused = "its disk or machine was copied"
        await copy.wait(lambda: refused in log_of(copy), lambda: "does not log why it is refused")
        address = f"address={copy.peer}"
        logged = [line for pod in members for line in log_of(pod).splitlines() if address in line]
        assert any("a second process has the identity of a member" in line for line in logged)
        await asyncio.sleep(5)  # there is no event for something that must not happen
        assert original.probe("/readyz") == (200, [])
        assert copy.probe("/readyz")[0] == 503
        assert log_of(original).count("session opened") == opened, "it lost its session"
        known = (await asyncio.to_thread(members[0].members))["pod-2"]
        assert (known.member_id, known.address) == (before.member_id, original.peer)


async def found_alone(pod: Pod) -> None:
    """Bootstrap a one-member cluster on the pod's disk, then kill the pod."""
    pod.start("--bootstrap")
    await pod.wait_state("ready")
    pod.kill()


@pytest.mark.parametrize("copy_is_first", [False, True])
async def test_a_copy_of_the_only_voter_exits_when_it_finds_the_original(
    tmp_path: Path, *, copy_is_first: bool
) -> None:
    """It needs no other vote, so being refused by other members would not stop it."""
    async with pods(tmp_path, "original", "copy") as (original, copy):
        await found_alone(original)
        shutil.copytree(original.data, copy.data)
        if copy_is_first:
            copy.start(*join_flags([original]))
            await copy.wait_state("ready")
            line = "no address in join answers"
            await copy.wait(lambda: line in log_of(copy), lambda: "does not log that it waits")
            original.start()
        else:
            original.start(*join_flags([original, copy]))
            await original.wait_state("ready")
            copy.start(*join_flags([original, copy]))
        assert await copy.ended() == EXIT_CANNOT_START
        assert "one of the two is a copy" in log_of(copy).splitlines()[-1]
        assert "a second process has the identity of a member" in log_of(original)
        await original.wait_probe("/readyz")


async def test_the_only_voter_warns_that_join_names_another_cluster(tmp_path: Path) -> None:
    async with pods(tmp_path, "pod-0", "image") as (first, image):
        await found_alone(image)
        await running_pods([first])
        image.start(*join_flags([first]))
        warning = "WARNING join names another cluster"
        await image.wait(lambda: warning in log_of(image), lambda: "does not warn")
        await image.wait_state("ready")
