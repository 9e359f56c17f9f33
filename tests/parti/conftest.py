"""Fixtures of the SDK's tests: a fake sidecar, and waiting for a condition."""

from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from parti.testing import FakeSidecar
from tests.support.waiting import until

WAIT_S = 10.0


@pytest.fixture
async def sidecar() -> AsyncIterator[FakeSidecar]:
    async with FakeSidecar(partitions=8) as fake:
        yield fake


@pytest.fixture
def eventually() -> Callable[[Callable[[], bool]], Awaitable[None]]:
    """Return a function that polls a condition until it holds, with a deadline."""

    return until
