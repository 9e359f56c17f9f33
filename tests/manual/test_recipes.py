"""The recipes for entities, the outbox, the page on query tables, and the shop's list."""

import asyncio
import json
import random
import shutil
from contextlib import closing
from datetime import date
from decimal import Decimal

import pytest

from examples.metering.metering import Event, Tenant
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, ROOT, blocks
from tests.manual.terminal import follow
from tests.parti.entities.table_helpers import PAST, Account, command
from tests.parti.entities.tapped import select
from tests.support.postgres import running_postgres
from tests.support.seeds import chosen_seeds

RECIPES = DOCS / "build/entities/recipes.md"
OTHER_SYSTEMS = DOCS / "build/entities/other-systems.md"
READER = ROOT / "examples/accounts/accounts_csv.py"


def recipe(monkeypatch, name, page=RECIPES):
    module(monkeypatch, READER.stem, READER.read_text())
    (code,) = (x for x in blocks(page, "python") if x.startswith(f"# {name}.py"))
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


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
async def test_the_outbox_delivers_each_event_once_and_in_order(monkeypatch, seed):
    """The API fails at random, also after it has applied an event, and the worker dies with it."""
    rng, applied, outcomes = random.Random(seed), {}, set()
    faults = ["200", "200", "429\r\nRetry-After: 7", "429", "503", "lost", "killed"]

    async def serve(reader, writer):
        with closing(writer):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            headers = dict(line.split(": ") for line in head.lower().splitlines()[1:-1])
            event = json.loads(await reader.readexactly(int(headers["content-length"])))
            fault = "422" if event["email"] == "bad" else rng.choice(faults)
            outcomes.add(fault)
            if fault in ("200", "lost", "killed"):
                applied.setdefault(headers["idempotency-key"], event)
            if fault == "killed":
                faults.remove(fault)
                sandbox.sidecar.drop_worker()
            elif fault != "lost":
                writer.write(f"HTTP/1.1 {fault}\r\nConnection: close\r\n\r\n".encode())

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        monkeypatch.setenv("no_proxy", "*")
        outbox = recipe(monkeypatch, "outbox", OTHER_SYSTEMS)
        emails = [f"{n}@example.com" for n in range(12)]
        api = outbox.httpx.AsyncClient(base_url=url)
        async with Sandbox(outbox.Contact, outbox.Outbox, lifespan=api) as sandbox:
            for email in (*emails[:3], "bad", *emails[3:]):
                for key in "ab":
                    await sandbox.entity(outbox.Contact, key).change(email)
                await sandbox.move(rng.choice("ab"))
            await sandbox.run_for(86_400)
            for key in "ab":
                assert [x["email"] for x in applied.values() if x["contact"] == key] == emails, seed
                rejected = await sandbox.entity(outbox.Outbox, key).last_rejected()
                assert rejected == [{"contact": key, "email": "bad"}]
    assert len(outcomes) > 4
    assert len(blocks(OTHER_SYSTEMS, "python")[0].splitlines()) <= 40


@pytest.mark.process
@pytest.mark.external
async def test_the_query_table_finds_overdue_accounts_on_postgres():
    page = DOCS / "build/entities/query-tables.md"
    lines = [x for x in "".join(blocks(page, "sh")).splitlines() if x.startswith("python")]
    index, query = "".join(blocks(page, "sql")).splitlines()
    with running_postgres() as server:
        create, of_map, replace, drop = (x.replace("STORE", server.url).split()[3:] for x in lines)
        async with Sandbox(Account, Tenant, store=server.url) as sandbox:
            await sandbox.entity(Tenant, "a").record([Event("e", date(2030, 1, 31), 5)])
            await sandbox.entity(Account, "a").bill(1, PAST)
            await sandbox.entity(Account, "b").bill(0, PAST)
        for arguments in (create, replace):
            await command(*arguments)
            server.sql(index)
            assert await select(server.url, query) == [("a",)]
        assert "is dropped" in await command(*drop)
        await command(*of_map)
        assert await select(server.url, "SELECT entry, cents FROM charges") == [("e", 5)]
