"""Items whose owner has no function for their set are reported, on real members."""

import asyncio
import re
import urllib.request
from pathlib import Path

import pytest
from click.testing import CliRunner

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.main import root
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]

NAMES = [f"tenant-{number}" for number in range(40)]


async def warnings_of(address: str, *arguments: str) -> str:
    result = await asyncio.to_thread(CliRunner().invoke, root, [*arguments, "--addr", address])
    assert result.exit_code == 0, result.output
    return "\n".join(line for line in result.stderr.splitlines() if line.startswith("warning"))


def unserved_metric(http: str) -> list[float]:
    with urllib.request.urlopen(f"http://{http}/metrics", timeout=30) as answer:
        text = answer.read().decode()
    return [float(n) for n in re.findall(r'(?m)^parti_items_unserved\{set="tenants"\} (\S+)', text)]


async def test_commands_and_a_metric_report_items_without_a_function(tmp_path: Path) -> None:
    with DevCluster(tmp_path / "cluster") as cluster:
        await asyncio.to_thread(cluster.up, 2, partitions=4)
        m1, m2 = cluster.addresses("m1"), cluster.addresses("m2")
        serving, other = parti.Worker(address=m1.app), parti.Worker(print, m2.app)

        @serving.each("tenants")
        async def run(_item: parti.Item) -> None:
            """Return at once."""

        async with parti.Client(m1.app) as client, serving, other:
            await client.items("tenants").add_many(NAMES)

            async def evenly_spread() -> bool:
                return len(serving.partitions) == len(other.partitions) == 2

            await eventually(evenly_spread, "two partitions at each worker")
            idle = [name for name in NAMES if parti.partition_of(name, 4) in other.partitions]
            for asked in (m1.app, m2.app):  # a remote worker, then the local one
                (warning,) = (await warnings_of(asked, "items", "list", "tenants")).splitlines()
                assert f" {len(idle)} " in warning
                assert "m2 has no function" in warning
            assert "no function" in await warnings_of(
                m1.app, "items", "explain", "tenants", idle[0]
            )
            running = next(name for name in NAMES if name not in idle)
            assert not await warnings_of(m1.app, "items", "explain", "tenants", running)
            assert await asyncio.to_thread(unserved_metric, m2.http) == [len(idle)]
            assert await asyncio.to_thread(unserved_metric, m1.http) == []
