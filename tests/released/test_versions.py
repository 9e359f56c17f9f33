"""The programs, data and shapes of release 0.6 with typed versions work beside today's."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from parti.testing import FakeSidecar
from tests.released.programs import RELEASE_0_6, TODAY, released

pytestmark = [pytest.mark.external, pytest.mark.timeout(400)]
MILES, KM = "Trip(distance=10)", "Trip(distance=16)"


@pytest.fixture
def program(tmp_path):
    """Return a function that gives the command of an application's version under a release."""
    pythons = {"0.6": released(RELEASE_0_6).python, "today": TODAY.python}
    for version in (1, 2):
        folder = shutil.copytree(Path(__file__).with_name("fleet"), tmp_path / str(version))
        (folder / f"fleet_v{version}.py").rename(folder / "fleet.py")
    return lambda release, version: [pythons[release], "-E", tmp_path / str(version) / "main.py"]


def test_the_shapes_of_0_6_pass_and_can_be_completed(program, tmp_path):
    file = tmp_path / "shapes.json"
    for version in (1, 2):
        subprocess.run([*program("0.6", version), "record", file], check=True, timeout=90)
        recorded = file.read_bytes()
        subprocess.run([*program("today", version), "check", file], check=True, timeout=90)
        assert file.read_bytes() == recorded
    subprocess.run([*program("today", 2), "record", file], check=True, timeout=90)
    assert "replay()" in file.read_text().partition("results and functions")[2]


@asynccontextmanager
async def running(*command):
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
    try:
        yield process
    finally:
        process.terminate()
        await process.wait()


async def test_callers_and_workers_of_0_6_and_today_convert_each_value_once(program, tmp_path):
    def worker(release, version, days=0):
        store = f"sqlite:///{tmp_path}/fleet.db"
        return running(*program(release, version), "work", sidecar.address, store, str(days))

    async def ask(release, version, line):
        callers[release, version].stdin.write(f"{line}\n".encode())
        return (await callers[release, version].stdout.readline()).decode().strip()

    async def drive(release, version, trip):
        nonlocal count
        count += 1
        assert await ask(release, version, f"van(call_id='{count}').drive({trip})") == trip
        await read(release, version, trip)

    async def read(release, version, trip):
        chunks = await ask(release, version, "listed(van().replay())")
        assert chunks == f"[{', '.join([trip] * count)}]"
        assert await ask(release, version, "van().refuse()") == f"TooFarError({trip})"

    async with AsyncExitStack() as stack:
        sidecar, callers, count = await stack.enter_async_context(FakeSidecar(partitions=1)), {}, 0
        for pair in (("0.6", 1), ("0.6", 2), ("today", 1), ("today", 2)):
            caller = running(*program(*pair), "call", sidecar.address)
            callers[pair] = await stack.enter_async_context(caller)
        async with worker("0.6", 1):
            await drive("0.6", 1, MILES)
            await drive("today", 1, MILES)
            outcome = await ask("today", 2, "listed(van(timeout=1).replay())")
            assert outcome.startswith(("NotExecuted", "UnknownOutcome")), "it waits"
        async with worker("today", 1):
            await drive("0.6", 1, MILES)
            await read("today", 2, KM)
        for release in ("0.6", "today"):
            async with worker(release, 2):
                await drive("0.6", 2, KM)
                await drive("today", 2, KM)
                count += 1
                await ask("0.6", 1, f"van().drive({MILES})")
                for call_id in (3, 4):  # receipts of today's version 1, and of version 2 under 0.6
                    assert await ask("today", 2, f"van(call_id='{call_id}').drive({KM})") == KM
        async with worker("today", 2, days=2):
            while (noted := await ask("today", 2, "van().noted()")).count(",") < 2 * count - 1:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            assert noted == repr([16] * 2 * count), "one tell and one reminder for each trip"
