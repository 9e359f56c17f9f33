"""Shared brokers and handlers, and shorter poll and retry intervals for feeds."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, closing
from functools import cache
from typing import Any

import pytest

from parti.feeds import _limits as limits
from parti.testing import FakeSidecar
from tests.feeds.database import Database
from tests.feeds.memory import Seen
from tests.feeds.servers import KINDS, running


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "POLL_EVERY_S", 0.1)
    monkeypatch.setattr(limits, "STUCK_POLLS", 600)
    monkeypatch.setattr(limits, "REFUSED_PAUSE_S", 0.1)


@pytest.fixture
async def sidecar() -> AsyncIterator[FakeSidecar]:
    async with FakeSidecar(partitions=1) as fake:
        yield fake


@pytest.fixture
def database() -> Iterator[Database]:
    with closing(Database()) as created:
        yield created


@pytest.fixture
def fenced(database: Database) -> Iterator[Seen]:
    yield Seen(database)
    assert not database.refused, "the fence has hidden a repetition"


@pytest.fixture(params=["cluster", "database"])
def seen(request: pytest.FixtureRequest, fenced: Seen) -> Seen:
    """Return a handler whose positions are kept in the cluster or in a database."""
    return fenced if request.param == "database" else Seen()


@pytest.fixture(scope="package")
def brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Any]]:
    """Yield a function that returns the broker of a kind, and starts it on first use."""
    with ExitStack() as stack:
        yield cache(lambda kind: stack.enter_context(running(kind, tmp_path_factory.mktemp(kind))))


@pytest.fixture(params=list(KINDS))
def broker(request: pytest.FixtureRequest, brokers: Callable[[str], Any]) -> Any:
    return brokers(request.param)


@pytest.fixture
def nats(brokers: Callable[[str], Any]) -> Any:
    return brokers("nats")
