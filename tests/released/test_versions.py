"""Callers and workers of the last release with typed versions work beside today's."""

import asyncio
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager

import pytest

from parti.testing import FakeSidecar
from tests.released.applications import FLEET, KM, MILES, deployed
from tests.released.programs import TODAY, released

pytestmark = [pytest.mark.external, pytest.mark.timeout(400)]


@pytest.fixture
def program():
    """Yield a function that gives the command of an application's version under a release."""
    pythons = {"last": released().python, "today": TODAY.python}
    with ExitStack() as stack:
        mains = {version: stack.enter_context(deployed(FLEET, version)) for version in (1, 2)}
        yield lambda release, version: [pythons[release], "-E", mains[version]]


@asynccontextmanager
async def running(*command):
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
    try:
        yield process
    finally:
        process.terminate()
        await process.wait()


async def test_callers_and_workers_of_both_releases_convert_each_value_once(program, tmp_path):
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
        for pair in (("last", 1), ("last", 2), ("today", 1), ("today", 2)):
            caller = running(*program(*pair), "call", sidecar.address)
            callers[pair] = await stack.enter_async_context(caller)
        async with worker("last", 1):
            await drive("last", 1, MILES)
            await drive("today", 1, MILES)
            await read("today", 2, KM)
        async with worker("today", 1):
            await drive("last", 1, MILES)
            await read("today", 2, KM)
        for release in ("last", "today"):
            async with worker(release, 2):
                await drive("last", 2, KM)
                await drive("today", 2, KM)
                count += 1
                await ask("last", 1, f"van().drive({MILES})")
                # Receipts of version 1 by the release and by today's, and of the release's 2.
                repeats = [await ask("today", 2, f"van(call_id='{x}').drive({KM})") for x in "134"]
                assert repeats == [KM] * 3
        async with worker("today", 2, days=2):
            while (noted := await ask("today", 2, "van().noted()")).count(",") < 2 * count - 1:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            assert noted == repr([16] * 2 * count), "one tell and one reminder for each trip"
