"""A released cluster rolls forward and back, and raises its level, without a failed message."""

import asyncio
import sys
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from parti_shard.levels import NEWEST_LEVEL
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.sending import load_from
from tests.released.programs import LAST_RELEASE, TODAY, Programs, released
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
            level = (await harness.status("m1")).level
            for programs in (TODAY, old, TODAY):
                await roll(harness, programs)
            if level < NEWEST_LEVEL:
                await raise_level(harness, level + 1)
        verdict = harness.judge(sent)
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
        assert verdict.changes_of_epoch > len(MEMBERS) * 3
        longest_ms = max(each.ended_ns - each.begun_ns for each in sent) / 1e6
        with capsys.disabled():
            sys.stdout.write(
                f"\nrolled three times: {verdict}\nlongest wait: {longest_ms:.0f} ms\n"
            )


async def raise_level(harness: Harness, level: int) -> None:
    """Raise the cluster to `level` now, without the waiting time that allows a rollback."""
    with harness.cluster.admin("m1") as admin:
        await asyncio.to_thread(admin.call, admin.stub.RaiseLevel, admin_pb2.RaiseLevelRequest())
    for name in MEMBERS:

        async def raised(name: str = name) -> bool:
            return (await harness.status(name)).level == level

        await eventually(raised, f"{name} is at level {level}")


async def roll(harness: Harness, programs: Programs) -> None:
    """Restart all members, one at a time, with the sidecar of `programs`."""
    for name in MEMBERS:
        await harness.restart(name, programs)
        await harness.wait_settled()
