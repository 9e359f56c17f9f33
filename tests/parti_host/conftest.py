"""Fixtures for an application, and a sandbox in which the entity host serves it."""

from collections.abc import AsyncIterator

import pytest

from parti_host import limits
from tests.parti.entities.conftest import postgres, store, url  # noqa: F401 - fixtures
from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application
from tests.parti_host.hosted import Hosted, call_route


@pytest.fixture(autouse=True)
def _patient_and_prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a slow machine from looking like a dead application, and shorten the pauses."""
    for name, value in {"PROBE_TIMEOUT_S": 60, "ATTACH_PAUSE_S": 0.01}.items():
        monkeypatch.setattr(limits, name, value)


@pytest.fixture
async def app(request: pytest.FixtureRequest) -> AsyncIterator[Application]:
    GATES.clear()
    application = Application(batch=getattr(request, "param", 64))
    await application.start()
    yield application
    await application.stop()


@pytest.fixture
def script() -> list:
    """Outcomes that the call route gets instead of those of its next attempts."""
    return []


@pytest.fixture
def grace_s() -> float:
    return 60


@pytest.fixture
async def box(app: Application, store, script: list, grace_s) -> AsyncIterator[Hosted]:  # noqa: F811
    async with (
        Hosted(app, grace_s, store=store, drain_timeout=5) as sandbox,
        call_route(sandbox.client, script) as app.url,
    ):
        yield sandbox
