"""Fixtures for stores and a sandbox. Parametrize `url` indirectly to use a real database."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from parti.entities._model.values import shortcuts
from parti.entities._model.values.codec import warn_once
from parti.entities.stores import store_at
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities import kinds
from tests.parti.entities.tapped import Tapped
from tests.support.postgres import Postgres, running_postgres


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    with running_postgres() as server:
        yield server


@pytest.fixture
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    database = getattr(request, "param", "")
    if database == "postgres":
        return str(request.getfixturevalue("postgres").fresh_url())
    return database and f"sqlite:///{tmp_path}/entities.db"


@pytest.fixture
async def store(url: str) -> AsyncIterator[Tapped]:
    tapped = Tapped(store_at(url) if url else MemoryStore())
    yield tapped
    await tapped.close()


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    kinds.GATES.clear()
    async with Sandbox(kinds.Log, kinds.Diary, store=store, drain_timeout=5) as sandbox:
        yield sandbox


@pytest.fixture
def as_command(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    """Undo what a command changes that imports the application, and the log level of `check`."""
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setitem(sys.modules, "__main__", sys.modules["__main__"])
    caplog.set_level("WARNING", "parti.entities")


@pytest.fixture(autouse=True)
def _repeat_warnings() -> None:
    """Let each test see warnings that a process logs only once."""
    warn_once.cache_clear()


@pytest.fixture(autouse=True)
def failed_shortcuts(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Exception]]:
    """Fail a test in which a shortcut raises unexpectedly, because its results do not show that."""
    errors: list[Exception] = []
    report = shortcuts.report

    def noted(shortcut: str, error: Exception) -> None:
        errors.append(error)
        report(shortcut, error)

    monkeypatch.setattr(shortcuts, "report", noted)
    yield errors
    if errors:
        raise errors[0]
