"""A worker waits for its database, reports outages, and follows a rotated password."""

from __future__ import annotations

import asyncio

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime import database_health
from parti.entities.stores import store_at, store_from_file
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from tests.parti.entities.kinds import GATES, Log
from tests.support.postgres import running_postgres
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def reports(monkeypatch) -> list[str]:
    """Shorten the pauses between checks, and collect what the worker tells its sidecar."""
    told = []

    async def report(_address, problem):
        told.append(problem)

    monkeypatch.setattr(database_health, "_report", report)
    monkeypatch.setattr(limits, "TIDY_EVERY_S", 0.02)
    monkeypatch.setattr(limits, "RETAKE_PAUSE_S", 0.02)
    return told


async def test_a_new_worker_attaches_only_when_it_has_reached_its_database(store, reports):
    store.away = True
    async with (
        FakeSidecar(partitions=1) as sidecar,
        parti.EntityWorker(Log, store=store, address=sidecar.address) as worker,
    ):
        await until(lambda: len(reports) >= 3)
        assert worker.counts.attaches == 0
        with pytest.raises(parti.NotExecuted, match="the database is away"):
            await worker.ready(0.01)
        store.away = False
        await worker.ready(60)
        await until(lambda: reports[-1] == "")


async def test_a_worker_that_waits_for_its_database_stops_without_a_drain(store, reports):
    store.away = True
    async with FakeSidecar(partitions=1) as sidecar, asyncio.timeout(60):
        options = {"store": store, "address": sidecar.address, "drain_timeout": 600}
        async with parti.EntityWorker(Log, **options):
            await until(lambda: reports)


async def test_a_later_outage_is_reported_and_the_worker_stays_attached(box, store, reports):
    store.away = True
    await until(lambda: reports)
    assert "ConnectionError: the database is away" in reports[0]
    store.away = False
    await until(lambda: reports[-1] == "")
    assert box.worker.counts.attaches == 1


async def test_failing_commits_are_reported_although_reads_work(box, store, reports):
    async def full(_real):
        store.once["commit"] = full
        raise OSError("no space left")

    store.once["commit"] = full
    turn = asyncio.ensure_future(box.entity(Log, "a").add())
    await until(lambda: reports)
    assert "no space left" in reports[0]
    del store.once["commit"]
    assert await turn == 1


async def test_one_stale_connection_is_no_outage(box, store, reports):
    store.hold_answer("identity", lose=True).open.set()
    checks = len(store.calls["identity"])
    await until(lambda: len(store.calls["identity"]) > checks + 3)
    assert reports == []


async def test_a_report_is_one_line_without_a_password(box, store, reports):
    async def quote(_real):
        store.once["identity"] = quote
        raise OSError("mysql://app:p@ss@db/shop\nhost=db password='a b' or ?Password=c&x=1")

    store.once["identity"] = quote
    await until(lambda: reports)
    assert reports[0].endswith("mysql://***@db/shop host=db password=*** or ?Password=***&x=1")


async def test_failed_calls_and_late_reminders_are_counted():
    class Job(parti.Entity):
        async def fail(self, *, expected: bool) -> None:
            raise parti.EntityError if expected else KeyError

        async def start(self) -> None:
            self.remind(Job.work, after=1)

        async def work(self) -> None:
            await GATES["late"].pass_through()

    GATES.clear()
    async with Sandbox(Job) as box:
        job, counts = box.entity(Job, "a"), box.worker.entity_counts
        await asyncio.gather(*(job.fail(expected=x) for x in (True, False)), return_exceptions=True)
        assert counts.call_failures == 1
        await job.start()
        advancing = asyncio.ensure_future(box.advance(91))
        await until(lambda: counts.due_late_seconds == 90)
        GATES["late"].open.set()
        await advancing
        await until(lambda: counts.due_late_seconds == 0)


@pytest.fixture(scope="module")
def guarded():
    """A PostgreSQL server that asks the user `app` for a password."""
    with running_postgres() as server:
        server.sql("CREATE ROLE app LOGIN SUPERUSER")
        rules = server.folder / "data" / "pg_hba.conf"
        rules.write_text(f"host all app all scram-sha-256\n{rules.read_text()}")
        server.sql("SELECT pg_reload_conf()")
        yield server


@pytest.mark.process
@pytest.mark.external
@pytest.mark.parametrize("holds", ["url", "password"])
async def test_each_connection_reads_the_secret_from_its_file(guarded, tmp_path, holds):
    file, url = tmp_path / "secret", guarded.fresh_url()

    def mount(password: str) -> None:
        whole = url.replace("//parti", f"//app:{password}")
        file.write_text(f"{whole if holds == 'url' else password}\r\n")

    mount("first")
    with_file = f"{url.replace('//parti', '//app')}&password_file={file}"
    store = store_from_file(file) if holds == "url" else store_at(with_file)
    guarded.sql("ALTER ROLE app PASSWORD 'first'")
    identity = await store.identity("c")
    guarded.sql("ALTER ROLE app PASSWORD 'second'")
    await store.close()
    with pytest.raises(Exception, match="password authentication failed"):
        await store.identity("c")
    mount("second")
    assert await store.identity("c") == identity
    await store.close()


@pytest.mark.process
@pytest.mark.external
async def test_a_changed_url_must_lead_to_the_same_database(guarded, tmp_path):
    file = tmp_path / "url"
    file.write_text(guarded.fresh_url())
    store = store_from_file(file)
    await store.identity("c")
    await store.close()
    file.write_text(guarded.fresh_url())
    with pytest.raises(ConnectionError, match="restart the worker"):
        await store.load([("Log", "a")])


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(ValueError, match="absent"):
        store_from_file(tmp_path / "absent")
