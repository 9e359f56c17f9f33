"""The manual's steps for moving to another server lose and repeat nothing under traffic."""

from __future__ import annotations

import asyncio
import re
import time

import pytest

from parti.entities.stores import store_from_file
from parti.entities.testing import Sandbox
from tests.bench.entities.workers import Counter, Tally
from tests.parti.entities.databases import with_servers
from tests.support.layout import ROOT
from tests.support.postgres import WAIT_S, running_postgres
from tests.support.waiting import until


def wait_for(server, condition):
    deadline = time.monotonic() + WAIT_S
    while server.sql(f"SELECT {condition}") != "t":
        assert time.monotonic() < deadline, condition
        time.sleep(0.05)


def subscribe(old, new):
    old.run("pg_dump", "--schema-only", "-f", "schema.sql", old.url)
    old.run("psql", "-X", "-vON_ERROR_STOP=1", "-f", "schema.sql", new.url)
    old.sql("CREATE PUBLICATION moving FOR ALL TABLES")
    new.sql(f"CREATE SUBSCRIPTION moving CONNECTION '{old.url}' PUBLICATION moving")
    wait_for(new, "bool_and(srsubstate = 'r') FROM pg_subscription_rel")


def stop_writes(old):
    section = (ROOT / "docs/run/database.md").read_text().split("## Moving to another server")[1]
    for statement in re.search(r"run `(.*?)` and `(.*?)`", section).groups():
        old.sql(statement)


def catch_up(old):
    wait_for(old, "count(backend_xid) = 0 FROM pg_stat_activity")
    position = old.sql("SELECT pg_current_wal_lsn()")
    wait_for(old, f"replay_lsn >= '{position}' FROM pg_stat_replication")


@with_servers
@pytest.mark.parametrize("logical", [False, True])
async def test_workers_follow_their_file_to_a_copy_of_the_database(tmp_path, logical):
    path, answers, ended = tmp_path / "url", {key: [] for key in "abcd"}, asyncio.Event()

    async def call(key):
        while not ended.is_set():
            answers[key].append(await box.entity(Counter, key, timeout=WAIT_S).add_and_tell(1))

    async def until_all_are_served():
        before = {key: len(found) for key, found in answers.items()}
        await until(lambda: all(len(answers[key]) > before[key] + 5 for key in answers))

    with (
        running_postgres("wal_level=logical") as old,
        running_postgres(standby_of=None if logical else old) as new,
    ):
        path.write_text(old.url)
        async with Sandbox(Counter, Tally, store=store_from_file(path)) as box:
            async with asyncio.TaskGroup() as callers:
                for key in answers:
                    callers.create_task(call(key))
                if logical:
                    await asyncio.to_thread(subscribe, old, new)
                await until_all_are_served()
                await asyncio.to_thread(stop_writes, old)
                await until(lambda: box.worker.entity_counts.store_failures)
                await asyncio.to_thread(catch_up, old)
                detach = "ALTER SUBSCRIPTION moving DISABLE" if logical else "SELECT pg_promote()"
                await asyncio.to_thread(new.sql, detach)
                path.write_text(new.url)
                await until_all_are_served()
                ended.set()
            assert box.worker.entity_counts.lost_commits == 0
            old.crash()
            await box.restart()
            await box.advance()
            total = sum(map(len, answers.values()))
            assert await box.entity(Tally, "all").read() == (total, total)
            for key, found in answers.items():
                assert [*found, await box.entity(Counter, key).add()] == [*range(1, len(found) + 2)]
