"""Chromium for the tests of the live page. `PARTI_SCREENSHOTS=FOLDER` keeps their screenshots."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, async_playwright, expect

from tests.programs import program

WAIT_MS = 60_000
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
def pictures(tmp_path: Path) -> Path:
    return Path(os.environ.get("PARTI_SCREENSHOTS", tmp_path))
