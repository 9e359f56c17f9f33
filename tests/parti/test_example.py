"""The hello example, started as a user starts it."""

import asyncio
import os
import runpy
import signal
import sys
from pathlib import Path

import pytest

from parti._serving.callbacks import takes_lineage
from parti.testing import FakeSidecar
from tests.support.layout import SOURCE_FOLDERS

ROOT = Path(__file__).parents[2]
APP = ROOT / "examples" / "hello" / "app.py"


async def start(address: str, *arguments: str) -> asyncio.subprocess.Process:
    path = os.pathsep.join(str(ROOT / folder) for folder in SOURCE_FOLDERS)
    return await asyncio.create_subprocess_exec(
        sys.executable,
        str(APP),
        *arguments,
        env={**os.environ, "PARTI_ADDRESS": address, "PYTHONPATH": path},
        stdout=asyncio.subprocess.PIPE,
    )


async def output(process: asyncio.subprocess.Process) -> str:
    async with asyncio.timeout(20):
        data, _ = await process.communicate()
    return data.decode()


@pytest.mark.slow
async def test_hello_counts_visits_and_hands_over_at_sigterm() -> None:
    async with FakeSidecar(partitions=2) as sidecar:
        server = await start(sidecar.address)
        try:
            await sidecar.wait_started(20)
            assert await output(await start(sidecar.address, "alice")) == (
                "visit 1 of alice (epoch 1)\n"
            )
            assert "visit 2 of alice" in await output(await start(sidecar.address, "alice"))
            server.send_signal(signal.SIGTERM)
            sent = await output(server)
        finally:
            if server.returncode is None:
                server.kill()
                await server.wait()
    assert server.returncode == 0
    assert sent.count("is mine") == sent.count("goes elsewhere") == 2


def test_hello_can_be_split_without_force() -> None:
    assert takes_lineage(runpy.run_path(str(APP))["on_assigned"])
