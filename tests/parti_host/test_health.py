"""The entity host checks the database for its application."""

import pytest

from parti.entities.stores import store_at
from tests.parti_host.hosted import Hosted
from tests.support.health_reports import next_report, recorded_reports


@pytest.mark.slow
async def test_the_host_reports_a_failing_database(app, tmp_path, monkeypatch):
    store = store_at(f"sqlite:///{tmp_path}/x.db")
    with recorded_reports() as reports:
        async with Hosted(app, store=store, drain_timeout=5) as box:
            box.sidecar._welcome.health_every_ms = 20
            await box.restart()
            await next_report(reports, "")
            with monkeypatch.context() as patch:
                patch.setattr(store, "_column", None)
                assert "TypeError" in (await next_report(reports, "database")).problem
