"""The recipes for entities, the page on query tables, and the shop's list."""

from __future__ import annotations

import shutil
import sys
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import DOCS, ROOT, blocks
from tests.manual.terminal import follow
from tests.manual.test_entity_pages import module
from tests.parti.entities.tapped import select
from tests.parti.entities.test_tables import PAST, Account, command
from tests.support.postgres import running_postgres

RECIPES = DOCS / "entity-recipes.md"


def recipe(monkeypatch, name):
    (code,) = (x for x in blocks(RECIPES, "python") if x.startswith(f"# {name}.py"))
    return module(monkeypatch, name, code)


@pytest.mark.process
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", [RECIPES, ROOT / "examples/shop/README.md"], ids=lambda x: x.name)
def test_the_commands_print_what_is_shown(page, tmp_path):
    shutil.copytree(ROOT / "examples/shop/python", tmp_path, dirs_exist_ok=True)
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(page, tmp_path)


async def test_a_session_expires_after_thirty_days_without_a_visit(monkeypatch):
    session, store = recipe(monkeypatch, "sessions").Session, MemoryStore()
    async with Sandbox(session, store=store) as sandbox:
        for visits, days in enumerate((29, 29, 30), 1):
            assert await sandbox.entity(session, "a").visit() == visits
            await sandbox.advance(timedelta(days))
    assert await store.keys("Session") == []


async def test_an_event_is_published_again_under_the_same_id(monkeypatch):
    broker = SimpleNamespace(publish=AsyncMock(side_effect=[ConnectionError, None]))
    monkeypatch.setitem(sys.modules, "services", SimpleNamespace(broker=broker))
    invoice = recipe(monkeypatch, "events").Invoice
    async with Sandbox(invoice) as sandbox:
        await sandbox.entity(invoice, "7").pay(500)
        await sandbox.advance()
        await sandbox.restart()
        await sandbox.advance(1)
    first, second = broker.publish.await_args_list
    assert first == second
    assert first.args == ({"invoice": "7", "number": 1, "cents": 500},)


@pytest.mark.process
@pytest.mark.external
async def test_the_query_table_finds_overdue_accounts_on_postgres():
    page = DOCS / "query-tables.md"
    lines = [x for x in "".join(blocks(page, "sh")).splitlines() if x.startswith("python")]
    index, query = "".join(blocks(page, "sql")).splitlines()
    with running_postgres() as server:
        create, replace, drop = (x.replace("STORE", server.url).split()[3:] for x in lines)
        async with Sandbox(Account, store=server.url) as sandbox:
            await sandbox.entity(Account, "a").bill(1, PAST)
            await sandbox.entity(Account, "b").bill(0, PAST)
        for arguments in (create, replace):
            await command(*arguments)
            server.sql(index)
            assert await select(server.url, query) == [("a",)]
        assert "is dropped" in await command(*drop)
