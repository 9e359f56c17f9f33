"""Sidecars of a release beside today's: a cluster rolls forth and back, its level rises, and no
message fails.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from parti_proto import admin_pb2
from tests.process.history import Outcome
from tests.process.sending import load_from
from tests.process.world import World, eventually, running_world
from tests.released.programs import TODAY, Programs, released

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

MEMBERS = ("m3", "m2", "m1")


async def test_a_released_cluster_rolls_forth_and_back_and_forth(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its applications and their SDK stay those of the release."""
    old = released()
    async with running_world(tmp_path, 3, programs=old, sdk=old) as world:
        addresses = {name: world.cluster.addresses(name).app for name in MEMBERS}
        async with load_from(old, addresses, tmp_path) as sent:
            for programs in (TODAY, old, TODAY):
                await roll(world, programs)
            await raise_level(world)
        verdict = world.judge(sent)
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
        assert verdict.changes_of_epoch > len(MEMBERS) * 3
        longest_ms = max(each.ended_ns - each.begun_ns for each in sent) / 1e6
        with capsys.disabled():
            sys.stdout.write(
                f"\nrolled three times: {verdict}\nlongest wait: {longest_ms:.0f} ms\n"
            )


async def raise_level(world: World) -> None:
    """By order: nobody waits here for as long as people may want to go back."""
    with world.cluster.admin("m1") as admin:
        await asyncio.to_thread(admin.call, admin.stub.RaiseLevel, admin_pb2.RaiseLevelRequest())
    for name in MEMBERS:

        async def raised(name: str = name) -> bool:
            return (await world.status(name)).level == 2

        await eventually(raised, f"{name} is at level 2")


async def roll(world: World, programs: Programs) -> None:
    """Restart all members, one after the other, as other programs."""
    for name in MEMBERS:
        await world.restart(name, programs)
        await world.wait_settled()
