"""`python -m parti.entities check` reads a database with new classes, and writes nothing."""

from __future__ import annotations

import asyncio
import runpy
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from parti.entities._model.wire import pack
from parti.entities._runtime.due.tell_sequences import cancelled
from parti.entities._runtime.records import due_row
from parti.entities.stores._scan import PAGE_ROWS
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.findings import having

SOURCE = """
from dataclasses import dataclass
import parti

@dataclass
class Deposit:
    cents: int
    {deposit}

@dataclass
class Withdrawal:
    cents: int
    note: str

class Account(parti.Entity):
    {fields}
    recent: list[Deposit | Withdrawal] = []
    journal: parti.Log[{entry}]

    async def fill(self, count: int) -> None:
        self.recent = [Withdrawal(30, "rent")]
        self.journal.extend(range(count))
        self.journal.drop_before(1)
        self.remind(Account.expire, after=60)

    async def {method}(self) -> None: ...
"""
OLD = {
    "deposit": "",
    "fields": "limit: int = 5; owner: str = ''",
    "entry": "int",
    "method": "expire",
}
NEW = {"deposit": "note: str = ''", "fields": "limit: list[int] = []", "method": "close"}


async def fill(folder, url):
    (folder / "old.py").write_text(SOURCE.format(**OLD))
    account = runpy.run_path(str(folder / "old.py"))["Account"]
    check_shapes(folder / "shapes.json", account, record=True)
    async with Sandbox(account, store=url) as box:
        await box.entity(account, "a").fill(PAGE_ROWS + 2)
        await box.entity(account, "b").fill(2)


async def check(folder, url, *more, **changes):
    (folder / "bank.py").write_text(SOURCE.format(**OLD | changes))
    command = [sys.executable, "-B", "-m", "parti.entities", "check", "bank", url, *more]
    options = {"cwd": folder, "capture_output": True, "text": True, "timeout": 100}
    done = await asyncio.to_thread(subprocess.run, command, **options)
    assert ("without --shapes" in done.stderr) == (not more and done.returncode < 2)
    return done.returncode, (done.stdout or done.stderr).splitlines()


@pytest.mark.slow
async def test_it_finds_what_fails_is_ambiguous_and_is_not_read(tmp_path):
    await fill(tmp_path, url := f"sqlite:///{tmp_path}/bank.db")
    summary = f"read entities: 2, entries: {PAGE_ROWS + 2}, reminders and tells: 2; 0 failed"
    assert await check(tmp_path, url) == (0, [summary])
    with closing(sqlite3.connect(tmp_path / "bank.db")) as database, database:
        without_table = pack({"recent": [{"cents": 30, "note": "rent"}], "owner": "ann"})
        for kind in ("Account", "Gone"):
            database.execute(
                "INSERT INTO parti_entity VALUES (?, 'c', 1, ?)", (kind, without_table)
            )
    before = (tmp_path / "bank.db").read_bytes()
    status, lines = await check(tmp_path, url, **NEW, entry="str")
    assert status == 1
    assert having(lines, "fails", "Account.limit", "2 of them", "Account 'a'")
    assert having(lines, "fails", "Account.journal", f"{PAGE_ROWS + 2} of them", "entry 1")
    assert having(lines, "fails", "no method 'expire'", "reminder 'expire'")
    assert having(lines, "ambiguous", "Account.recent", "Deposit and Withdrawal", "(Account 'c')")
    assert having(lines, "not read", "Account.owner")
    assert having(lines, "not read", "kind Gone")
    assert having(lines, "default", "Account.limit", "nothing -> []")
    assert len(lines) == 8
    assert (tmp_path / "bank.db").read_bytes() == before


@pytest.mark.slow
async def test_a_cancelled_tell_is_no_finding(tmp_path):
    await fill(tmp_path, url := f"sqlite:///{tmp_path}/bank.db")
    row = cancelled(due_row(("Account", "a", "~~" + "0" * 50), 5, b"", 4), 5)
    with closing(sqlite3.connect(tmp_path / "bank.db")) as database, database:
        database.execute("INSERT INTO parti_due VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
    status, (summary,) = await check(tmp_path, url)
    assert (status, summary.endswith("; 0 failed")) == (0, True)


@pytest.mark.slow
async def test_an_error_of_upgrade_names_the_method_and_its_line(tmp_path):
    await fill(tmp_path, url := f"sqlite:///{tmp_path}/bank.db")
    fields = "version = 2\n    @classmethod\n    def upgrade(cls, raw, version): raw['limt']"
    _, lines = await check(tmp_path, url, fields=fields)
    assert having(lines, "fails", "Account.upgrade, line 18", "KeyError: 'limt'", "2 of them")


@pytest.mark.slow
async def test_the_shapes_refuse_a_rename_that_the_data_allows(tmp_path):
    await fill(tmp_path, url := f"sqlite:///{tmp_path}/bank.db")
    fields = OLD["fields"].replace("owner", "holder")
    status, lines = await check(tmp_path, url, "--shapes", "shapes.json", fields=fields)
    assert status == 1
    assert having(lines, "fails") == having(lines, "fails", "Account.owner is gone")


@pytest.mark.slow
async def test_a_missing_database_is_an_error_and_is_not_created(tmp_path):
    status, lines = await check(tmp_path, "sqlite:///missing.db")
    assert status == 2
    assert having(lines, "Error", "missing.db")
    assert not (tmp_path / "missing.db").exists()


@pytest.mark.external
@pytest.mark.parametrize("url", ["postgres"], indirect=True)
async def test_a_role_that_can_only_read_is_enough(tmp_path, url, postgres):
    await fill(tmp_path, url)
    postgres.sql("CREATE ROLE checker LOGIN IN ROLE pg_read_all_data")
    postgres.sql("ALTER ROLE checker SET default_transaction_read_only = on")
    status, lines = await check(tmp_path, f"postgresql://checker@{url.partition('@')[2]}", **NEW)
    assert status == 1
    assert having(lines, "fails", "Account.limit")
    assert having(lines, "read", f"entries: {PAGE_ROWS + 2}")
