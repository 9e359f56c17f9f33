"""The programs, sessions and SQL of the pages do what the pages say."""

import asyncio
import re
import shlex
import sqlite3
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import parti
from parti.testing import FakeSidecar
from parti_cli.dev.cluster import DevCluster
from tests.kube.scenarios.console import commands, difference
from tests.manual.pages import DOCS, ROOT, blocks, written
from tests.manual.terminal import follow, type_in
from tests.programs import program


@pytest.mark.process
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "page", ["README.md", "docs/start/getting-started.md", "docs/build/workers.md"]
)
def test_a_first_session_prints_what_it_shows(page: str, tmp_path: Path) -> None:
    on_the_testbed, key = ("On Kubernetes", "alice") if page == "README.md" else ("", "")
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(ROOT / page, tmp_path, without=on_the_testbed, killed_key=key)
    # Nothing that a second run would find may remain, such as a database.
    assert {path.suffix for path in tmp_path.iterdir() if path.is_file()} <= {".py", ""}


@pytest.mark.process
@pytest.mark.timeout(300)
@pytest.mark.external
def test_the_commands_of_the_store(tmp_path: Path) -> None:
    program("curl")
    with DevCluster(tmp_path / ".parti" / "dev"):
        type_in(tmp_path, "parti dev up -n 1")
        for pasted in commands(written(DOCS / "build/store.md")):
            printed = type_in(tmp_path, f"parti dev run -- sh -c {shlex.quote(pasted.command)}")
            assert not difference(pasted, printed)


@pytest.mark.slow
def test_wrong_settings_are_named_as_shown(tmp_path: Path) -> None:
    [pasted] = commands(written(DOCS / "reference/settings.md"))
    assert not difference(pasted, type_in(tmp_path, pasted.command, exit_code=2))


@pytest.mark.external
def test_the_runbook_reads_the_expiry_of_a_certificate(tmp_path: Path) -> None:
    [pipeline] = blocks(DOCS / "runbooks.md", "sh")
    fetch, _, decode = pipeline.partition("|")
    [file] = re.findall(r"jsonpath='\{\.data\.(\w+\\\.\w+)\}'", fetch)
    type_in(tmp_path, blocks(DOCS / "run/tls.md", "bash")[0])
    assert type_in(tmp_path, f"base64 {file} | {decode}").startswith("notAfter=")


@pytest.mark.slow
async def test_the_programs_of_the_store(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    calls, locks, blocking, test = blocks(DOCS / "build/store.md", "python")
    found: dict[str, Any] = {}
    exec(calls + locks + test, found)
    async with FakeSidecar() as sidecar, parti.Client(sidecar.address) as client:
        monkeypatch.setenv("PARTI_ADDRESS", sidecar.address)
        await found["main"]()
        assert sidecar.store.value("config/colour") == b"red"
        await found["work"](client)
        await asyncio.to_thread(exec, blocking, found)
    printed = capsys.readouterr().out
    assert printed.count("writing the report") == printed.count("starting") == 2
    await found["test_a_lock_is_lost_with_its_session"]()


async def test_the_fencing_page_reads_after_it_has_raised_the_fence() -> None:
    fences: dict[int, int] = {}

    async def raise_fence(_transaction: None, partition: int, epoch: int) -> None:
        fences[partition] = epoch

    async def load(_transaction: None, partition: int) -> int:
        return fences[partition]

    found: dict[str, Any] = {"raise_fence": raise_fence, "load": load, "state": {}}
    found["database"] = SimpleNamespace(transaction=nullcontext)
    exec(blocks(DOCS / "build/fencing.md", "python")[0], found)
    await found["on_assigned"](7, 3)
    assert found["state"] == {7: 3}


async def test_typed_keys_are_one_key_after_the_page_has_normalized_them() -> None:
    found: dict[str, Any] = {}
    exec(next(x for x in blocks(DOCS / "build/workers.md", "python") if "def key_of" in x), found)
    mac, windows = "cafe\u0301", "caf\u00e9"
    partition_of = FakeSidecar(partitions=65_536).partition_of
    assert partition_of(mac) != partition_of(windows)
    assert partition_of(found["key_of"](mac)) == partition_of(found["key_of"](f" {windows} "))


def test_the_sql_of_the_fencing_page_fences() -> None:
    create, fence, update, seen = blocks(DOCS / "build/fencing.md", "sql")
    database = sqlite3.connect(":memory:", isolation_level=None)
    try:
        database.execute(create)
        changed = [
            database.execute(fence, {"partition": 7, "epoch": epoch}).rowcount
            for epoch in (3, 3, 5, 3, 4, 6)
        ]
        assert changed == [1, 1, 1, 0, 0, 1]
        database.execute("CREATE TABLE accounts (id, balance, epoch)")
        database.execute("INSERT INTO accounts VALUES (1, 0, 5)")
        rows = [
            database.execute(update, {"id": 1, "balance": 9, "epoch": epoch}).rowcount
            for epoch in (4, 5, 6, 5)
        ]
        assert rows == [0, 1, 1, 0]
        database.execute("CREATE TABLE seen (message_id PRIMARY KEY)")
        assert [database.execute(seen, {"message_id": "a"}).rowcount for _ in range(2)] == [1, 0]
    finally:
        database.close()
