"""Versions of SQLite whose checkpoints race with commits make them only while writers wait."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from parti.entities.stores import _sqlite_checkpoints
from parti.entities.stores.sqlite import SqliteStore
from tests.parti.entities.table_helpers import save


@pytest.mark.parametrize(
    ("version", "is_affected"),
    [
        *[(one, True) for one in ((3, 40, 1), (3, 44, 5), (3, 45, 9), (3, 50, 6), (3, 51, 2))],
        *[(one, False) for one in ((3, 44, 6), (3, 50, 7), (3, 51, 3), (3, 52, 0))],
    ],
)
async def test_checkpoints_lock_writers_out_and_bound_the_log(
    tmp_path, monkeypatch, version, is_affected
):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", version)
    monkeypatch.setattr(_sqlite_checkpoints, "LOG_BYTES_MAX", 200_000)
    store, could_write = SqliteStore(tmp_path / "db"), []

    def try_to_write(statement):
        if "wal_checkpoint" in statement:
            could_write.append(False)
            with closing(sqlite3.connect(tmp_path / "db", timeout=0)) as other:
                other.execute("BEGIN IMMEDIATE")  # SQLite ignores the error of a trace callback
                could_write[-1] = True

    await store._run(lambda database: database.set_trace_callback(try_to_write))
    for number in range(8):
        await save(store, {str(number): bytes(100_000)})
    assert await store._column("PRAGMA wal_autocheckpoint", ()) == [0 if is_affected else 1_000]
    assert set(could_write) == ({False} if is_affected else set())
    assert ((tmp_path / "db-wal").stat().st_size < 500_000) == is_affected
    await store.close()
