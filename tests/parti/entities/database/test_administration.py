"""Ordinary work on the database while workers run: a restore, a new server, a removed kind."""

from __future__ import annotations

import contextlib
import json

import pytest

import parti
from parti.entities.stores import Fence, Saved, Write, store_at
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both, with_servers
from tests.parti.entities.kinds import Log
from tests.parti.entities.tapped import execute, select
from tests.parti_host.inspection_helpers import rows, run
from tests.support.postgres import running_postgres, url_of

OBJECTS = """SELECT (SELECT count(*) FROM pg_class WHERE starts_with(relname, 'parti_')),
    (SELECT count(*) FROM pg_proc WHERE starts_with(proname, 'parti_'))"""


@with_servers
async def test_a_store_leaves_an_emptied_database_alone_until_its_dump_is_restored(postgres):
    postgres.sql("CREATE DATABASE restored")
    url, states = postgres.url.replace("/postgres?", "/restored?"), {("K", "a"): Saved(1, b"{}")}
    store = store_at(url)
    await store.identity("c")
    await store.take("c", [fence := Fence(1, 0, 1, 0)])
    await store.commit([Write(fence, states)])
    postgres.run("pg_dump", "-Fc", "-frestored.dump", url)
    await store.close()
    postgres.sql("DROP DATABASE restored WITH (FORCE)")
    postgres.sql("CREATE DATABASE restored")
    for section in ("pre-data", "data", "post-data"):
        before = await select(url, OBJECTS)
        with pytest.raises(ConnectionError, match="empty or partly restored"):
            await store.load([*states])
        assert await select(url, OBJECTS) == before
        postgres.run("pg_restore", f"--section={section}", "-d", url, "restored.dump")
    assert await store.load([*states]) == states
    await store.close()


@with_servers
@pytest.mark.parametrize("table", ["parti_call", "parti_serial"])
async def test_a_restore_that_has_not_finished_a_newer_table_is_incomplete(postgres, table):
    store = store_at(url := postgres.fresh_url())
    await store.identity("c")
    await store.take("c", [Fence(1, 0, 1, 0)])
    await store.close()
    await execute(url, f"ALTER TABLE {table} DROP CONSTRAINT {table}_pkey")
    with pytest.raises(ConnectionError, match="empty or partly restored"):
        await store.load([("K", "a")])
    await execute(url, f"DROP TABLE {table}; COMMENT ON PROCEDURE parti_run_commit IS NULL")
    assert await store.load([("K", "a")]) == {}, "an earlier release's dump has no such table"
    await store.close()


@with_servers
async def test_only_the_timelines_of_related_servers_are_compared():
    with (
        running_postgres() as first,
        running_postgres(standby_of=first) as promoted,
        running_postgres() as unrelated,
    ):
        assert promoted.sql("SELECT pg_promote()") == "t"
        for server in (first, promoted):
            server.sql("CREATE ROLE limited LOGIN; GRANT CREATE ON SCHEMA public TO limited")
            server.sql("REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
        promoted.sql("ALTER DATABASE postgres SET default_transaction_read_only = on")
        async with contextlib.AsyncExitStack() as stack:

            def store_of(server, role="parti"):
                store = store_at(url_of(promoted.port, server.port).replace("parti@", f"{role}@"))
                stack.push_async_callback(store.close)
                return store

            assert await store_of(unrelated).keys("K") == []
            for role in ("parti", "limited"):  # the second cannot tell whether they are related
                with pytest.raises(ConnectionError, match=r"host 2 .* former primary"):
                    await store_of(first, role).keys("K")


class Driver(parti.Entity):
    email: str = ""
    shifts: parti.Log[int]

    async def hire(self) -> None:
        self.email = "made-up@example.com"
        self.shifts.append(1)
        self.remind(Driver.report, every=3_600)

    async def report(self) -> None: ...


@pytest.mark.slow
@on_both
async def test_a_removed_kind_can_be_listed_and_erased(url, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Driver, Log, store=url) as box:
        for key in ("ann", "bob"):
            await box.entity(Driver, key).hire()
        await box.restart(Log)
        assert await rows(box, "list", "Driver") == [{"key": "ann"}, {"key": "bob"}]
        assert "email" in json.loads((await run(box, "show", "Driver", "ann")).stdout)
        assert len(await rows(box, "log", "Driver", "ann", "shifts")) == 1
        for refused in (
            ("set", "Driver", "ann", "email", "x", "--revision", "0"),
            ("run-reminder", "Driver", "ann", "report"),
            ("list", "~entry"),
            ("delete", "~entry", "ann"),
        ):
            assert "has no kind" in (await run(box, *refused)).stderr
        assert (await run(box, "delete", "Driver", "ann", "--erase")).exit_code == 0
        assert (await run(box, "delete", "Driver", "bob")).exit_code == 0
        await box.advance(61)
        assert [(x["key"], x["name"]) for x in await rows(box, "reminders", "Driver")] == [
            ("bob", "report")
        ]
        assert (await run(box, "cancel-reminder", "Driver", "bob", "report")).exit_code == 0
        assert "has no kind" in (await run(box, "list", "Driver")).stderr
    assert await select(url, "SELECT key FROM parti_entity UNION SELECT key FROM parti_due") == []
