"""A released cluster rolls forward and back, and raises its level, without a failed message."""

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from parti_cli.errors import DevClusterError
from parti_proto import admin_pb2
from parti_shard.levels import NEWEST_LEVEL
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.sending import load_from
from tests.released.programs import LAST_RELEASE, RELEASED_LEVEL, TODAY, Programs, released
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(120)]

MEMBERS = ("m3", "m2", "m1")


@pytest.mark.alone
async def test_a_released_cluster_rolls_forward_back_and_forward(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The applications keep the SDK of the release."""
    old = released(LAST_RELEASE)
    async with running_cluster(tmp_path, 3, programs=old, sdk=old) as harness:
        addresses = {name: harness.cluster.addresses(name).app for name in MEMBERS}
        async with load_from(old, addresses, tmp_path) as sent:
            for programs in (TODAY, old, TODAY):
                await roll(harness, programs)
                assert (await harness.status("m1")).level == RELEASED_LEVEL
            await raise_level(harness, NEWEST_LEVEL)
        verdict = harness.judge(sent)
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
        assert verdict.changes_of_epoch > len(MEMBERS) * 3
        longest_ms = max(each.ended_ns - each.begun_ns for each in sent) / 1e6
        with capsys.disabled():
            sys.stdout.write(
                f"\nrolled three times: {verdict}\nlongest wait: {longest_ms:.0f} ms\n"
            )


async def test_suspects_stay_only_once_the_released_sidecar_is_locked_out(tmp_path: Path) -> None:
    """The leader is the released sidecar at first, and the workers keep the released SDK."""
    old = released(LAST_RELEASE)
    async with running_cluster(tmp_path, 2, programs=old, sdk=old, partitions=4) as harness:

        async def crash() -> int:
            partition, sender = (await harness.owned("m2", "m1"))[0], await harness.sender("m1")
            assert (await sender.send(partition=partition, order="crash")).reason == "WORKER_LOST"
            return partition

        async def owns(partitions: list[int]) -> bool:
            return await harness.owned("m2", "m1") == partitions

        await harness.restart("m2", TODAY)
        await harness.wait_spread(2, 4)
        began_s = time.monotonic()
        await crash()
        await eventually(lambda: owns([]), "all partitions leave m2")
        assert time.monotonic() - began_s > 5, "the grace period stays"

        await asyncio.to_thread(harness.cluster.reload_workers, ["m2"])
        await harness.wait_spread(2, 4)
        await harness.restart("m1", TODAY)
        await raise_level(harness, NEWEST_LEVEL, ("m1", "m2"))
        await harness.restart("m2", TODAY)  # so that its partitions are young
        await harness.wait_spread(2, 4)
        suspect = await crash()
        await eventually(lambda: owns([suspect]), "only the suspect stays at m2")

        await harness.kill("m2")
        harness.cluster._sidecar_command = old.sidecar
        with suppress(DevClusterError):
            await asyncio.to_thread(harness.cluster.start, ["m2"])
        await harness.wait_log("m2", f"format version {NEWEST_LEVEL + 1}")


async def raise_level(harness: Harness, level: int, members: Sequence[str] = MEMBERS) -> None:
    """Raise the cluster to `level` now, without the waiting time that allows a rollback."""
    with harness.cluster.admin("m1") as admin:
        await asyncio.to_thread(admin.call, admin.stub.RaiseLevel, admin_pb2.RaiseLevelRequest())
    for name in members:

        async def raised(name: str = name) -> bool:
            return (await harness.status(name)).level == level

        await eventually(raised, f"{name} is at level {level}")


async def roll(harness: Harness, programs: Programs) -> None:
    """Restart all members, one at a time, with the sidecar of `programs`."""
    for name in MEMBERS:
        await harness.restart(name, programs)
        await harness.wait_settled()
