"""Chromium for the tests of the live page. `PARTI_SCREENSHOTS=FOLDER` keeps their screenshots."""

import os
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from playwright.async_api import Browser, async_playwright, expect

from parti_cli.dev.cluster import DevCluster
from tests.process.watching.viewer import Viewer
from tests.programs import program

WAIT_MS = 60_000
SIDECAR = (sys.executable, "-m", "tests.process.watching.unhurried_sidecar")
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"


@pytest.fixture
async def browser() -> AsyncIterator[Browser]:
    chromium = program("chromium")
    expect.set_options(timeout=WAIT_MS)
    async with async_playwright() as driver:
        started = await driver.chromium.launch(executable_path=chromium, args=[ONLY_LOOPBACK])
        yield started
        await started.close()


@pytest.fixture
async def viewer(browser: Browser, tmp_path: Path) -> AsyncIterator[Viewer]:
    """A cluster that is not started yet, and a window. A script's error fails the test."""
    page = await browser.new_page(viewport={"width": 1200, "height": 800})
    page.set_default_timeout(WAIT_MS)
    errors: list[Exception] = []
    page.on("pageerror", lambda error: errors.append(error))  # noqa: PLW0108 - no built-ins
    async with AsyncExitStack() as stack:
        cluster = DevCluster(tmp_path / "cluster", sidecar_command=SIDECAR)
        yield Viewer(stack.enter_context(cluster), page, tmp_path, stack)
    assert errors == []


@pytest.fixture
def pictures(tmp_path: Path) -> Path:
    return Path(os.environ.get("PARTI_SCREENSHOTS", tmp_path))
