"""Exact and JSON state that a release stores, and today's code reads.

`python journal.py URL` runs with the release's packages and its test helpers on the path.
"""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

from __future__ import annotations

import asyncio
import sys
from collections import deque
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti_host.application import Application
from tests.parti_host.hosted import Hosted

NOW = datetime(2026, 1, 1, tzinfo=UTC)
# None of these survives plain MessagePack under `Any`.
EXACT = {
    "at": datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1),
    "pair": (1, Decimal("2.50")),
    "recent": deque([{3}], maxlen=4),
}


class Journal(parti.Entity):
    notes: dict[str, Any] = {}

    async def write(self) -> dict[str, Any]:
        self.notes = EXACT
        return self.notes

    async def described(self) -> str:
        return repr(self.notes)


async def write(url: str) -> None:
    """Store exact state, and as the entity host JSON state, a receipt and a reminder."""
    # Both kinds are served first, so that the host's `Log` is not taken for a renamed `Journal`.
    async with Sandbox(Journal, Log, store=url, now=NOW) as box:
        await box.entity(Journal, "exact", call_id="first").write()
    application = Application()
    await application.start()
    async with Hosted(application, store=url, now=NOW) as box:
        await box.entity(Log, "json", call_id="first").add("é")
        await box.entity(Log, "json").add_later("later", 3_600)
    await application.stop()


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
