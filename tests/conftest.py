"""Settings of all tests."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator

import pytest
from hypothesis import HealthCheck, settings

# How long an example takes says how busy the machine is; tests have time limits of their own.
settings.register_profile("parti", suppress_health_check=[HealthCheck.too_slow], deadline=None)
settings.load_profile("parti")

CLOSED_WITHIN_S = 20.0


@pytest.fixture
async def connections_end() -> AsyncIterator[None]:
    """Keep the test's loop running until all its connections are closed.

    TLS needs a round trip to close. If the loop ends first the socket stays open, and its warning
    fails whichever test runs when the garbage is collected.
    """
    yield
    transports = asyncio.get_running_loop()._transports
    deadline = time.monotonic() + CLOSED_WITHIN_S
    while left := [each for each in transports.values() if each._sock is not None]:
        assert time.monotonic() < deadline, f"the test leaves connections open: {left}"
        await asyncio.sleep(0.005)
