"""Splits of real clusters: under faults, from the command line, and with the released SDK."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

import parti
from parti_proto import admin_pb2
from tests.process.history import Outcome
from tests.process.sending import load_from
from tests.process.splitting import LONG_LEASE_MS, STEPS, cli, loss, short_freeze, with_faults
from tests.process.world import World, running_world
from tests.released.programs import TODAY, released

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]


@pytest.mark.parametrize("step", STEPS)
async def test_no_message_fails_when_origin_and_owner_freeze(tmp_path: Path, step: str) -> None:
    world = await with_faults(tmp_path, short_freeze, step, 200)
    verdict = world.judge()
    assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
    assert set(+world.accounts.counts) == {"effects"}


@pytest.mark.parametrize("step", STEPS)
async def test_each_effect_comes_once_when_a_member_is_lost(tmp_path: Path, step: str) -> None:
    world = await with_faults(tmp_path, loss, step, 200)
    assert world.judge().outcomes[Outcome.ACKNOWLEDGED]
    if step == "writing":
        assert {"unknown", "fenced"} <= set(+world.accounts.counts)


async def refusal(world: World, *words: str) -> str:
    answer = await cli(world, "m2", "split", *words)
    assert answer.returncode, answer.stdout
    return " ".join(answer.stderr.split())


@pytest.mark.external
async def test_released_workers_stop_a_split_until_it_is_forced(tmp_path: Path) -> None:
    old, flags = released(), [f"--lease-ttl-ms={LONG_LEASE_MS}", "--partitions=64"]
    async with running_world(tmp_path, 2, arguments=flags, sdk=old) as world:
        assert "whole factor" in await refusal(world, "100")
        assert "parti level raise" in await refusal(world, "128")
        assert not (await cli(world, "m1", "level", "raise")).returncode
        told = await refusal(world, "128", "--yes")
        assert all(f"worker of {name} does not follow splits" in told for name in ("m1", "m2"))
        assert "--yes" in await refusal(world, "128", "--force")
        assert "possible" in (await cli(world, "m2", "split", "128", "--force", "--dry-run")).stdout

        async with load_from(old, {"m2": world.cluster.addresses("m2").app}, tmp_path) as sent:
            answer = await cli(world, "m2", "split", "128", "--force", "--yes", "-o", "json")
            done = {"partitions_before": 64, "partitions": 128, "state": "done"}
            assert json.loads(answer.stdout) == done
            newcomer = await world.add(TODAY)
            await world.wait_spread(3, 128)
        assert set(world.judge(sent).outcomes) == {Outcome.ACKNOWLEDGED}
        assert "Admin.Split" in world.cluster.files.log("m2", "sidecar").read_text()

        status = await world.status(newcomer)
        assert (status.partitions, list(status.former_partitions)) == (128, [64])
        async with parti.Client(world.cluster.addresses(newcomer).app) as client:
            for key in "abcdefgh":
                assert (await client.locate(key=key)).partition == parti.partition_of(key, 128)
        with world.cluster.admin("m1", 30) as admin:
            founding = admin_pb2.BootstrapRequest(partitions=64)
            await asyncio.to_thread(admin.call, admin.stub.Bootstrap, founding)
