"""The metering example: its README.md, its expiry, and batches through kills and a release."""

import asyncio
import inspect
import random
import sys
from collections import Counter
from datetime import UTC, date, datetime, timedelta

import pytest

import parti
from examples.metering import metering
from examples.metering.metering import Event, Tenant
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.member_processes import Part
from tests.manual.pages import ROOT
from tests.manual.terminal import follow, type_in
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import select
from tests.support.clusters import wait_settled
from tests.support.postgres import running_postgres
from tests.support.seeds import chosen_seeds
from tests.support.waiting import eventually

CREDITS = {f"tenant {number}": 10**9 if number else 2_000 for number in range(6)}
SENDERS, WAIT_S = 8, 120
RELEASE = """
import os, parti
from examples.metering import metering

class Tenant(metering.Tenant):
    version = {}

parti.EntityWorker(Tenant, store=os.environ["STORE"]).run_forever()
"""


class Senders:
    """They repeat events in other batches, and retry a failed batch as a new call."""

    def __init__(self, client, seed):
        self.client, self.chance = client, random.Random(seed)
        self.events = {key: [] for key in CREDITS}
        self.statuses = {}  # by tenant and id
        self.batches, self.is_over = 0, False

    async def keep_sending(self):
        while not self.is_over:
            sent = self.events[key := self.chance.choice([*CREDITS])]
            for _ in range(5):
                day = date(2999, self.chance.randint(1, 3), 1)
                sent.append(Event(f"event {len(sent)}", day, self.chance.randint(1, 99)))
            batch = (
                sent[-5:] + self.chance.choices(sent[-30:], k=3) + self.chance.choices(sent, k=2)
            )
            for event, status in zip(batch, await self.record(key, batch), strict=True):
                assert self.statuses.setdefault((key, event.id), status) == status
            self.batches += 1
            await asyncio.sleep(0.1)  # so that the test's CPU time does not grow with the machine

    async def record(self, key, batch):
        async with asyncio.timeout(WAIT_S):
            while True:
                try:
                    return await self.client.entity(Tenant, key, timeout=2).record(batch)
                except parti.UnknownOutcome, parti.NotExecuted:
                    await asyncio.sleep(0.1)

    async def more_batches(self):
        goal = self.batches + 40
        await eventually(lambda: self.batches >= goal, f"{goal} batches", WAIT_S)


async def disturb(cluster, senders, program):
    """Kill and release while batches run. The senders' own sidecar stays."""
    for change, *arguments in (
        (cluster.kill, "m2", Part.WORKER),
        (cluster.start_ended,),
        (cluster.kill, "m3"),
        (cluster.restart, "m3"),
        (wait_settled, cluster),
        (program.write_text, RELEASE.format(2)),
    ):
        await senders.more_batches()
        await asyncio.to_thread(change, *arguments)
    for name in cluster.running():
        await asyncio.to_thread(cluster.reload_workers, [name])
        await asyncio.to_thread(cluster.workers_ended, timeout_s=WAIT_S)
    await senders.more_batches()
    convert = f"parti entities convert Tenant --addr {cluster.addresses('m1').app}"
    assert "0 failed" in await asyncio.to_thread(type_in, ROOT, convert)
    senders.is_over = True


@pytest.mark.process
@pytest.mark.external
@pytest.mark.seeded
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", chosen_seeds(1, new=1))
async def test_each_event_counts_once_through_kills_and_a_release(seed, tmp_path, monkeypatch):
    (program := tmp_path / "worker.py").write_text(RELEASE.format(1))
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=":")
    with running_postgres() as postgres, DevCluster(tmp_path / "cluster") as cluster:
        monkeypatch.setenv("STORE", url := postgres.url)
        await asyncio.to_thread(cluster.up, 3, partitions=6, worker=[sys.executable, str(program)])
        async with parti.Client(cluster.addresses("m1").app) as client:
            tenants = {key: client.entity(Tenant, key, timeout=WAIT_S) for key in CREDITS}
            for key, cents in CREDITS.items():
                await tenants[key].top_up(cents)
            senders, columns = Senders(client, seed), ("month:text", "cents:number", "status:text")
            async with asyncio.TaskGroup() as tasks:
                for _ in range(SENDERS):
                    tasks.create_task(senders.keep_sending())
                await senders.more_batches()
                await command("table", url, "Tenant.charges", "charges", *columns)
                await disturb(cluster, senders, program)
            left = {key: await tenant.top_up(0) for key, tenant in tenants.items()}
        rows = await select(url, "SELECT key, entry, version, month, cents, status FROM charges")
    expected, spent = set(), Counter()
    for key, events in senders.events.items():
        for x in events:
            status = senders.statuses[key, x.id]
            expected.add((key, x.id, 2, f"{x.day:%Y-%m}", x.cents, status))
            spent[key] += x.cents * (status == "paid")
    assert {*rows} == expected
    assert left == {key: cents - spent[key] for key, cents in CREDITS.items()}
    assert min(left.values()) >= 0
    assert {*senders.statuses.values()} == {"paid", "declined"}


@pytest.mark.slow
async def test_old_months_are_forgotten_in_pages_and_never_charged_again(monkeypatch, tmp_path):
    monkeypatch.setattr(metering, "PAGE", 2)
    old = [Event(f"old/{number}", date(2030, 1, 31), 1) for number in range(5)]
    new, url = Event("new", date(2030, 2, 1), 10), f"sqlite:///{tmp_path}/metering.db"
    async with Sandbox(Tenant, store=url, now=datetime(2030, 4, 30, tzinfo=UTC)) as sandbox:
        tenant = sandbox.entity(Tenant, "acme")
        await tenant.top_up(100)
        await command("table", url, "Tenant.charges", "charges", "cents:number")
        for _ in range(2):  # January ended 89 days ago
            assert await tenant.record([*old, new, new]) == ["paid"] * 7
            await sandbox.run_for(timedelta(days=1))
        assert await select(url, "SELECT entry FROM charges") == [("new",)]
        assert await tenant.record([*old, new]) == ["expired"] * 5 + ["paid"]
        with pytest.raises(parti.EntityError, match="negative"):
            await tenant.record([Event("refund", new.day, -1)])
        assert await tenant.top_up(0) == 85


def test_the_entity_has_at_most_50_lines_and_no_plumbing():
    assert len(inspect.getsourcelines(Tenant)[0]) <= 50
    assert not any(x in inspect.getsource(metering) for x in ("SELECT", "def main", "asyncio"))


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_commands_print_what_is_shown(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(ROOT / "examples/metering/README.md", tmp_path)
