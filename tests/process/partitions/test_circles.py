"""Handlers on several members that wait for each other in a cycle."""

import time
from pathlib import Path

import pytest

import parti
from tests.process.harness import running_cluster

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


async def test_a_call_cycle_across_members_fails_immediately(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 2) as harness:
        here, there = await harness.owned("m1", "m1"), await harness.owned("m2", "m1")
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            for other in (there[0], here[0]):
                begun = time.monotonic()
                with pytest.raises(parti.HandlerFailed, match="would wait for itself"):
                    await client.send(partition=here[0], payload=f"first ask {other}")
                assert time.monotonic() - begun < 5
                await client.send(partition=here[0], payload="after echo", timeout=5)
