"""What a worker logs at its start, and after a database call has timed out."""

import asyncio
import logging

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.common import Common, logger
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities.stores.postgres import PostgresStore
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log


class OwnStore(MemoryStore):
    def __repr__(self) -> str:
        return "a secret"


async def test_a_starting_worker_names_its_kinds_and_its_store(tmp_path, caplog):
    caplog.set_level(logging.INFO, logger.name)
    for store in (f"sqlite:///{tmp_path}/a.db", OwnStore()):
        async with Sandbox(Log, store=store, partitions=1):
            pass
    assert f"Log (version 1); store: SQLite at {tmp_path}/a.db" in caplog.text
    assert ("store: OwnStore" in caplog.text, "secret" in caplog.text) == (True, False)


@pytest.mark.parametrize("is_configured", [False, True])
async def test_a_worker_without_a_log_handler_prints_that_line(monkeypatch, capsys, is_configured):
    monkeypatch.setattr(logger, "hasHandlers", lambda: is_configured)
    monkeypatch.setattr(parti.Worker, "_run_until_signal", lambda _: asyncio.sleep(0))
    monkeypatch.setattr("gc.get_threshold", lambda: (0, 0, 0))  # so that it stays untuned
    await parti.EntityWorker(Log, store=MemoryStore(), address="127.0.0.1:1")._run_until_signal()
    assert capsys.readouterr().err.count("starts with Log") == (0 if is_configured else 1)


@pytest.mark.parametrize(
    ("url", "named"),
    [
        ("postgresql://ann:s%40cret@a:5432,b/shop?sslmode=disable", "a:5432/shop, b/shop"),
        ("postgresql:///shop?host=db&password=secret", "db/shop"),
        ("postgresql://ann:secret/shop", "ann/shop"),
        ("postgresql://[::1]:5432/shop", "[::1]:5432/shop"),
    ],
)
def test_a_database_is_named_without_its_credentials(url, named):
    assert repr(PostgresStore(url)) == f"PostgreSQL at {named}"


@pytest.mark.parametrize(
    ("frozen_s", "said"),
    [(0, "database failed: TimeoutError: no reply"), (5, "process was frozen .* at least 5 s")],
)
async def test_a_timeout_blames_the_database_only_if_the_process_ran(monkeypatch, frozen_s, said):
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(limits, "DATABASE_CALL_S_MAX", -frozen_s)  # its timer is that late
    common = Common(MemoryStore(), loop.time, print)
    with pytest.raises(DatabaseUnavailableError, match=said):
        await common.ask(loop.create_future())
    await common.close()


def test_a_password_with_an_unescaped_slash_is_not_taken_for_the_database():
    assert repr(PostgresStore("postgresql://ann:12/secret@db/shop")) == "PostgreSQL"
