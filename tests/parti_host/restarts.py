"""Restart a hosted application slowly."""

import asyncio
from asyncio import ensure_future

from parti_host import limits
from tests.support.waiting import until


def restart_slowly(box, app, monkeypatch, method: str) -> None:
    """Make a method end the application, which returns only after the host has detached."""
    monkeypatch.setattr(limits, "PROBE_FAILURES_MAX", 1)

    async def come_back():
        await until(lambda: box.host.worker is None)
        app.manifest_status = 200

    async def die(*_):
        app.manifest_status = 500
        tasks.append(ensure_future(come_back()))
        app.crash()
        await asyncio.Event().wait()

    tasks = []
    (app.shared if method in app.shared else app.turns)[method] = die
