"""The recipes for entities, the page on query tables, and the shop's list."""

from __future__ import annotations

import shutil
import sys
from datetime import date, timedelta
from decimal import Decimal
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, ROOT, blocks
from tests.manual.terminal import follow
from tests.parti.entities.table_helpers import PAST, Account, command
from tests.parti.entities.tapped import select
from tests.support.postgres import running_postgres

RECIPES = DOCS / "build/entities/recipes.md"
READER = ROOT / "examples/accounts/accounts_csv.py"


def recipe(monkeypatch, name):
    module(monkeypatch, READER.stem, READER.read_text())
    (code,) = (x for x in blocks(RECIPES, "python") if x.startswith(f"# {name}.py"))
    return module(monkeypatch, name, code)


@pytest.mark.process
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", [RECIPES, ROOT / "examples/shop/README.md"], ids=lambda x: x.name)
def test_the_commands_print_what_is_shown(page, tmp_path):
    shutil.copytree(ROOT / "examples/shop/python", tmp_path, dirs_exist_ok=True)
    shutil.copy(READER, tmp_path)
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(page, tmp_path)


TITLES, ANN = "key,email,owed,due\n", "änn,ann@example.com,19.90,2020-01-31\n"


def imported(monkeypatch, tmp_path, data, *encoding):
    recipe(monkeypatch, "billing")
    load, file = recipe(monkeypatch, "load"), tmp_path / "accounts.csv"
    file.write_bytes(data if isinstance(data, bytes) else data.encode())
    return load.read_accounts(load.read_text(file, *encoding))


@pytest.mark.parametrize(
    "file",
    [
        [f"{TITLES}{ANN}\n,,,\n  \n"],
        [f"\ufeff{TITLES}{ANN}".replace("\n", "\r\n")],
        [f"{TITLES}{ANN}{ANN}".replace("\n", ",\r")],
        [f"{TITLES}{ANN}".replace(",", "\t").encode("utf-16")],
        [f"{TITLES}{ANN}".encode("cp1252"), "cp1252"],
        ["sep=;\nAccounts\n\nKey;Email;Owed;Due\nänn;ann@example.com;19,9;2020-01-31"],
        ['"key";"email";"owed";"due"\n"änn";"ann@example.com";"19,90";"2020-01-31"'],
        [f'{TITLES[:-1]},note\n{ANN[:-1]},5" disk'],
        ['due , note, owed, email, key\n2020-01-31 , "a,\nb", "19,90", ann@example.com, änn'],
    ],
)
def test_the_import_reads_a_file_as_people_save_it(monkeypatch, tmp_path, file):
    expected = {"änn": ("ann@example.com", Decimal("19.90"), date(2020, 1, 31))}
    assert imported(monkeypatch, tmp_path, *file) == expected


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (f"{TITLES}{ANN}".encode("cp1252"), "line 2 is not UTF-8"),
        (ANN, "titles key, email"),
        (f'{TITLES[:-1]},note\n{ANN}{ANN[:-1]},"5 inch\n{ANN}{ANN}', "line 3: a quote"),
        (f'{TITLES[:-1]},note\n{ANN[:-1]},"5 inch\n{ANN[:-1]},"7 inch\n', "line 2: a quote"),
        (f'{TITLES[:-1]},"note\n{ANN}', "a quote is not closed"),
        (TITLES + ANN.replace("änn", "ä" * 513), "line 2: the key .* 1,024 bytes"),
        (TITLES + ANN.replace("änn", "a\0"), "line 2: the key .* NUL"),
        (f"{TITLES}\n{ANN.replace('2020-01-31', '01/02/2020')}", "line 3: due is '01/02/2020'"),
        (f"{TITLES}{ANN.replace('01-31', '02-31')}", "line 2: day"),
        (f"{TITLES}{ANN.replace('19.90', '1.234')}", "line 2: owed is '1.234'"),
        (f"{TITLES}{ANN.replace('19.90', 'NaN')}", "line 2: owed is 'NaN'"),
        (
            "key,email,due,owed\nann,ann@example.com,2020-01-31,19,90",
            "line 2: a value has no title",
        ),
        (f"{TITLES}{ANN}{ANN.replace('19', '20')}Total,,39.80", "(?s)line 3: an earlier.*line 4"),
    ],
)
def test_the_import_names_each_line_that_it_cannot_read(monkeypatch, tmp_path, data, words):
    with pytest.raises(SystemExit, match=words):
        imported(monkeypatch, tmp_path, data)


async def test_the_import_counts_existing_accounts_apart(monkeypatch, capsys):
    account, load = recipe(monkeypatch, "billing").Account, recipe(monkeypatch, "load")
    values = ("ann@example.com", Decimal(1), date(2020, 1, 31))
    async with Sandbox(account) as sandbox:
        monkeypatch.setenv("PARTI_ADDRESS", sandbox.sidecar.address)
        await sandbox.entity(account, "a").create("old@example.com", *values[1:])
        await load.load_all(dict.fromkeys("abc", values))
    assert "2 accounts imported, 1 existing" in capsys.readouterr().out


async def test_a_session_expires_after_thirty_days_without_a_visit(monkeypatch):
    session, store = recipe(monkeypatch, "sessions").Session, MemoryStore()
    async with Sandbox(session, store=store) as sandbox:
        for visits, days in enumerate((29, 29, 30), 1):
            assert await sandbox.entity(session, "a").visit() == visits
            await sandbox.advance(timedelta(days))
    assert await store.keys("Session") == []


@pytest.mark.slow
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
    page = DOCS / "build/entities/query-tables.md"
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
