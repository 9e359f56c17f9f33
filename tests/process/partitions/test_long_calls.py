"""Announced moves and load by handler time on real members."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from tests.bench import long_calls
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.insisting import PatientCluster
from tests.process.partitions.worker_helpers import begun
from tests.released.programs import TODAY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]


async def cli(harness: Harness, *words: str) -> str:
    command = [*TODAY.cli, *words, "--addr", harness.cluster.addresses("m1").admin]
    output = await asyncio.to_thread(subprocess.check_output, command, text=True, timeout=60)
    return " ".join(output.split())


async def test_a_move_waits_for_an_endless_call_only_until_the_patience_is_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.process.harness.DevCluster", PatientCluster)
    flags = ("--move-patience-ms=1h", "--handover-ms=4s", "--load-by=time", "--lease-ttl-ms=10s")
    async with running_cluster(tmp_path, 2, arguments=flags) as harness:
        sender = await harness.sender("m1")
        stuck, idle, *_ = await harness.owned("m2", "m1")
        endless = await begun(harness, sender, stuck, "hang", timeout_s=150)
        epoch = (await harness.table("m1"))[stuck].epoch
        for partition in (stuck, idle):
            await harness.move(partition, "m1", asked="m1")
        await harness.wait_owner(idle, "m1", "m2")

        text = await cli(harness, "explain", str(stuck))
        assert "move to m1 is announced (manual)" in text
        assert "waits for 1 running call" in text
        assert (await harness.table("m1"))[stuck].epoch == epoch

        async def only_one_is_announced() -> bool:
            return await harness.metric("m1", "parti_partitions_announced") == 1

        await eventually(only_one_is_announced, "the moves that restore the balance have ended")

        async def has_load() -> bool:
            return await harness.metric("m2", "parti_load") > 0

        await eventually(has_load, "the time of the running handler counts as load")

        policy = await cli(harness, "policy", "set", "move_patience_ms=0")
        assert "move_patience_ms 0 load_by time" in policy
        assert await harness.wait_owner(stuck, "m1", "m1") == epoch + 1
        assert (await endless).outcome is Outcome.UNKNOWN
        assert await harness.metric("m2", "parti_handovers_cut_off_total") == 1


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_a_drain_and_a_rolling_restart_cut_off_no_long_call(tmp_path: Path) -> None:
    for step in long_calls.measure(TODAY, tmp_path):
        assert step.long_calls > 0, step
        assert (step.failed, step.ran_twice) == (0, 0), step
