"""The restarts of the gateway's process."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import pairwise
from unittest.mock import AsyncMock, Mock

from parti_sidecar.gateway import service
from tests.parti_operator.virtual_time import now_ms, run_virtual


def test_restarts_back_off_until_a_process_has_lasted(monkeypatch) -> None:
    lives_s, starts_ms = iter([0, 0, 0, 0, 0, 20, 0, 1_000]), []

    async def live() -> None:
        starts_ms.append(now_ms())
        await asyncio.sleep(next(lives_s))

    child = Mock(start=AsyncMock(), watch=live, end=AsyncMock(return_value=1))
    monkeypatch.setattr(service, "Child", lambda _: child)
    gateway = Mock(_left=None, _supply=AsyncMock(), _attach=AsyncMock())
    with suppress(TimeoutError):
        run_virtual(asyncio.wait_for(service.GatewayService.run(gateway, ""), 100))
    gaps_s = [(later - earlier) / 1000 for earlier, later in pairwise(starts_ms)]
    assert gaps_s == [1, 2, 4, 8, 8, 20, 2]
