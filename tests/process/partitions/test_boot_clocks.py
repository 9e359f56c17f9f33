"""Applications in a time namespace: their boot clock is not that of their sidecar."""

import asyncio
import subprocess
from pathlib import Path

import pytest

import parti
from parti_cli.dev.cluster import DevCluster
from tests.released.programs import TODAY

pytestmark = [pytest.mark.external, pytest.mark.process, pytest.mark.timeout(60)]

OTHER_CLOCK = ("unshare", "--time", "--kill-child", "--boottime")


def need_time_namespaces() -> None:
    try:
        subprocess.run([*OTHER_CLOCK, "0", "true"], check=True, capture_output=True, timeout=10)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"time namespaces cannot be made here: {error}")


@pytest.mark.parametrize("ahead_s", [100_000, -60])
async def test_messages_run_although_the_application_has_another_boot_clock(
    tmp_path: Path, ahead_s: int
) -> None:
    need_time_namespaces()
    notes = tmp_path / "notes"
    notes.mkdir()
    worker = [*OTHER_CLOCK, str(ahead_s), *TODAY.with_sdk("tests.process.worker", str(notes))]
    with DevCluster(tmp_path / "cluster") as cluster:
        try:
            await asyncio.to_thread(cluster.up, 1, partitions=4, worker=worker)
            async with parti.Client(cluster.addresses("m1").app) as client:
                for number in range(4):
                    reply = await client.send(partition=number, payload="a echo", timeout=10)
                    assert reply.payload == b"a echo"
            log = cluster.files.log("m1", "worker").read_text(encoding="utf-8")
            assert "different boot clocks" in log
        finally:
            await asyncio.to_thread(cluster.close)
