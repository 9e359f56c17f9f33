"""Feeds look around and try again sooner in these tests."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from parti.feeds import _limits as limits
from parti.testing import FakeSidecar


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOOK_EVERY_S", 0.1)
    monkeypatch.setattr(limits, "REFUSED_PAUSE_S", 0.1)


@pytest.fixture
async def sidecar() -> AsyncIterator[FakeSidecar]:
    async with FakeSidecar(partitions=1) as fake:
        yield fake
