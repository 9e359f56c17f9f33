"""A fake sidecar that asks its worker for health checks, and the worker's reports."""

import asyncio
from contextlib import asynccontextmanager, contextmanager
from unittest import mock

from parti._serving.health_checks import HealthChecks
from parti.testing import FakeSidecar

WAIT_S = 60


@contextmanager
def recorded_reports():
    reports = asyncio.Queue()
    with mock.patch.object(HealthChecks, "_log", lambda _, report: reports.put_nowait(report)):
        yield reports


@asynccontextmanager
async def asking_for_checks(every_ms=20):
    with recorded_reports() as reports:
        async with FakeSidecar(partitions=1) as sidecar:
            sidecar._welcome.health_every_ms = every_ms
            yield sidecar, reports


async def next_report(reports, check):
    """Wait for a report in which this check has ended with an error; for "", all have passed."""
    while not reports.empty():
        reports.get_nowait()
    async with asyncio.timeout(WAIT_S):
        while (report := await reports.get()).check != check or "no answer" in report.problem:
            pass
    return report
