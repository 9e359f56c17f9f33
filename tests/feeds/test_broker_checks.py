"""The health check of a feed follows its real broker."""

import asyncio

import pytest

import parti
from tests.feeds.servers import running
from tests.support.health_reports import WAIT_S, asking_for_checks, next_report

pytestmark = [pytest.mark.external, pytest.mark.timeout(300)]


async def handle(_message):
    pass


@pytest.mark.parametrize("kind", ["nats", "redis", pytest.param("kafka", marks=pytest.mark.long)])
async def test_the_check_fails_while_the_broker_is_away(kind, tmp_path):
    with running(kind, tmp_path) as broker:
        source = broker.source(await broker.stream())
        async with (
            asking_for_checks(100) as (sidecar, reports),
            parti.Worker(handle, sidecar.address, sources=[source]),
        ):
            await next_report(reports, "")
            broker.kill()
            async with asyncio.timeout(WAIT_S):
                while not (report := await reports.get()).problem:
                    pass
            assert report.check == f"feed {source.name}"
            broker.start()
            await next_report(reports, "")
