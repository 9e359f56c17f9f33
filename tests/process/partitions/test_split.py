"""Splits of real clusters: under faults, from the command line, and with the released SDK."""

import asyncio
import json
from pathlib import Path

import pytest

import parti
from parti_proto import admin_pb2
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.sending import load_from
from tests.process.splitting import LONG_LEASE_MS, STEPS, cli, loss, short_freeze, with_faults
from tests.released.programs import TODAY

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]


@pytest.mark.parametrize("step", STEPS)
async def test_no_message_fails_when_origin_and_owner_freeze(tmp_path: Path, step: str) -> None:
    harness = await with_faults(tmp_path, short_freeze, step, 200)
    verdict = harness.judge()
    assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
    assert set(+harness.accounts.counts) == {"effects"}


@pytest.mark.parametrize("step", STEPS)
async def test_each_effect_comes_once_when_a_member_is_lost(tmp_path: Path, step: str) -> None:
    harness = await with_faults(tmp_path, loss, step, 200)
    assert harness.judge().outcomes[Outcome.ACKNOWLEDGED]
    if step == "writing":
        assert {"unknown", "fenced"} <= set(+harness.accounts.counts)


async def refusal(harness: Harness, *words: str) -> str:
    answer = await cli(harness, "m2", "split", *words)
    assert answer.returncode, answer.stdout
    return " ".join(answer.stderr.split())


async def test_workers_that_ignore_lineages_stop_a_split_until_it_is_forced(tmp_path: Path) -> None:
    flags = [f"--lease-ttl-ms={LONG_LEASE_MS}", "--partitions=64"]
    async with running_cluster(tmp_path, 2, arguments=flags) as harness:
        assert "whole factor" in await refusal(harness, "100")
        error = await refusal(harness, "128", "--yes")
        assert all(f"worker of {name} does not follow splits" in error for name in ("m1", "m2"))
        assert "--yes" in await refusal(harness, "128", "--force")
        assert (
            "possible" in (await cli(harness, "m2", "split", "128", "--force", "--dry-run")).stdout
        )

        async with load_from(TODAY, {"m2": harness.cluster.addresses("m2").app}, tmp_path) as sent:
            answer = await cli(harness, "m2", "split", "128", "--force", "--yes", "-o", "json")
            done = {"partitions_before": 64, "partitions": 128, "state": "done"}
            assert json.loads(answer.stdout) == done
            newcomer = await harness.add(TODAY)
            await harness.wait_spread(3, 128)
        assert set(harness.judge(sent).outcomes) == {Outcome.ACKNOWLEDGED}
        assert "Admin.Split" in harness.cluster.files.log("m2", "sidecar").read_text()

        status = await harness.status(newcomer)
        assert (status.partitions, list(status.former_partitions)) == (128, [64])
        async with parti.Client(harness.cluster.addresses(newcomer).app) as client:
            for key in "abcdefgh":
                assert (await client.locate(key=key)).partition == parti.partition_of(key, 128)
        with harness.cluster.admin("m1", 30) as admin:
            founding = admin_pb2.BootstrapRequest(partitions=64)
            await asyncio.to_thread(admin.call, admin.stub.Bootstrap, founding)
