"""Seven incidents on real processes. The page, the commands, a metric, an alert and its runbook
all say what is wrong and where, and stop saying so when the incident has ended.

promtool evaluates the chart's alerts on the scrapes from before, during and after each incident.
Each scrape is repeated for minutes, because the alerts wait longer than a test can.
"""

import asyncio
import contextlib
import json
import re
import sys
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from playwright.async_api import Browser, Page, expect

from parti import Client, Outgoing
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import OWN_PROGRAM
from tests.charts.crd import ROOT
from tests.charts.promtool import evaluate
from tests.feeds.servers import running
from tests.process.watching import incident_worker
from tests.process.watching.conftest import SIDECAR
from tests.process.watching.incident_worker import PARTITIONS
from tests.process.watching.relay import HinderingRelay
from tests.support.postgres import running_postgres
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

WAIT_S = 90
SETTINGS = ["--election-ms", "2000", "--lease-ttl-ms", "10000"]
MINUTES_HELD = 7  # each recorded scrape; longer than the wait of any alert in the table


@dataclass(frozen=True)
class Incident:
    said: str  # a line of the banner and of the commands, as a regular expression
    series: str  # a series of the metrics
    at: str  # the member that exports it
    alert: str
    where: str  # labels of the alert that tell where
    check: str  # the command with which its runbook leads to the cause
    value: str = "1.0"


LINK = ('parti_link_failing{peer="m3"}', "m2", "PartiLinkFailing", 'pod="m2",peer="m3"')
INCIDENTS = {
    "lost quorum": Incident(
        r"m1: no leader: a quorum",
        *("parti_raft_leader", "m1", "PartiNoLeader", "", "parti members", "0.0"),
    ),
    "dead worker": Incident(
        r"m2: no worker",
        *("parti_worker_missing", "m2", "PartiWorkerMissing", 'pod="m2"', "kubectl logs"),
    ),
    "cut": Incident(r"m2: the link to m3 cannot be opened", *LINK, "parti members"),
    "detour": Incident(r"m2: the link to m3 works only through m1", *LINK, "parti members"),
    "breaking link": Incident(r"m2: the link to m3 keeps breaking", *LINK, "parti members"),
    "failing database": Incident(
        r"m1, m2: the database of entities fails: .*Refused",
        *("parti_entity_database_failing", "m2", "PartiDatabaseFailing", 'pod="m2"'),
        "parti members",
    ),
    "failing reminder": Incident(
        r"m2: reminders or tells of Bill keep failing",
        *('parti_entity_due_failing{kind="Bill"}', "m2", "PartiRemindersFailing", 'kind="Bill"'),
        "entities orders reminders",
    ),
    "stopped feed": Incident(
        r"m2: feed orders is stalled",
        'parti_feed_stalled_partitions{feed="orders"}',
        *("m2", "PartiFeedStalled", 'feed="orders"', "feeds orders list"),
    ),
}
Scrapes = dict[str, dict[str, str]]  # by member and series, the value


@dataclass
class OnCall:
    """What the person on call sees, through the member m1."""

    cluster: DevCluster
    page: Page
    folder: Path
    pictures: Path

    async def parti(self, *arguments: str) -> str:
        addresses = self.cluster.addresses("m1")
        address = addresses.app if arguments[0] in ("entities", "feeds") else addresses.admin
        command = (*OWN_PROGRAM, "parti_cli.main", *arguments, "--addr", address)
        pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
        process = await asyncio.create_subprocess_exec(*command, **pipes)
        output = (await process.communicate())[0].decode()
        assert process.returncode == 0, output
        return output

    @contextlib.asynccontextmanager
    async def sees(self, name: str, end: Callable[[], Awaitable[object]]) -> AsyncIterator[None]:
        """Check the incident that the block causes, then end it and check again."""
        incident, banner = INCIDENTS[name], self.page.locator("#problems")
        before = await self.sees_nothing()
        yield
        await expect(banner).to_contain_text(re.compile(incident.said))
        await expect(self.page.locator("#summary")).not_to_contain_text("state: ready")
        await self.page.screenshot(path=self.pictures / f"{name.replace(' ', '-')}.png")
        row = self.page.locator("#members tbody tr", has_text=incident.at)
        await expect(row.locator(".badge")).to_have_class("badge bad")
        for command in ("members", "stats"):
            await eventually(partial(self._says, command, incident.said), command, WAIT_S)
        during = await asyncio.to_thread(self._scrapes)
        assert during[incident.at][incident.series] == incident.value
        await end()
        after = await self.sees_nothing()
        await asyncio.to_thread(alert_follows, incident, (before, during, after), self.folder)
        runbooks = (ROOT / "docs" / "runbooks.md").read_text()
        assert incident.check in runbooks.split(f"### {incident.alert}\n")[1].split("\n#")[0]

    async def sees_nothing(self) -> Scrapes:
        async def all_is_well() -> bool:
            rows = json.loads(await self.parti("members", "-o", "json"))
            return all(row["ready"] and row["problems"] == [] for row in rows)

        ready = ["ready"] * len(self.cluster.members())
        await expect(self.page.locator("#members .badge")).to_have_text(ready)
        await expect(self.page.locator("#problems")).to_be_hidden()
        await eventually(all_is_well, "members without problems", WAIT_S)
        return await asyncio.to_thread(self._scrapes)

    async def _says(self, command: str, pattern: str) -> bool:
        return bool(re.search(pattern, await self.parti(command)))

    def _scrapes(self) -> Scrapes:
        scrapes, fetch = {}, urllib.request.build_opener(urllib.request.ProxyHandler({})).open
        for name in self.cluster.running():
            with fetch(f"http://{self.cluster.addresses(name).http}/metrics", timeout=30) as answer:
                scrapes[name] = dict(
                    re.findall(r"^(parti_.*) (\S+)$", answer.read().decode(), re.MULTILINE)
                )
        return scrapes

    async def give(self, partition: int, member: str) -> None:
        """Move a partition to a member, and wait until it is there."""
        await self.parti("move", str(partition), member)
        owner = self.cluster.status(member).member_id
        await eventually(lambda: self.cluster.partitions("m1")[partition].owner == owner, "a move")


def alert_follows(incident: Incident, phases: tuple[Scrapes, ...], folder: Path) -> None:
    """Check that the alert fires only in the middle phase, and ends within a minute."""
    given = []
    for pod, series in {(at, x) for phase in phases for at in phase for x in phase[at]}:
        name, _, labels = series.removesuffix("}").partition("{")
        values = [phase.get(pod, {}).get(series) for phase in phases]
        held = [[x] * MINUTES_HELD if x else ["stale", *"_" * (MINUTES_HELD - 1)] for x in values]
        own = f'namespace="shop",parti_dev_cluster="orders",pod="{pod}"'
        text = " ".join(value for phase in held for value in phase)
        given.append({"series": f"{name}{{{own},{labels}}}", "values": text})
    firing = f'alertname="{incident.alert}",alertstate="firing"'
    expected = [
        (MINUTES_HELD - 1, firing, []),
        (2 * MINUTES_HELD - 1, f"{firing},{incident.where}", [{"labels": "{}", "value": 1}]),
        (2 * MINUTES_HELD + 1, firing, []),
    ]
    checks = [
        {"expr": f"count(ALERTS{{{labels}}})", "eval_time": f"{minute}m", "exp_samples": samples}
        for minute, labels, samples in expected
    ]
    evaluate(folder, [{"interval": "1m", "input_series": given, "promql_expr_test": checks}])


@pytest.fixture
async def on_call(browser: Browser, tmp_path: Path, pictures: Path) -> AsyncIterator[OnCall]:
    page = await browser.new_page(viewport={"width": 1200, "height": 800})
    with DevCluster(tmp_path / "cluster", sidecar_command=SIDECAR) as cluster:
        yield OnCall(cluster, page, tmp_path, pictures)


async def start(on_call: OnCall, mode: str, address: str, *flags: str) -> None:
    """Start two members with their workers, and open the page of the first."""
    worker = [sys.executable, incident_worker.__file__, mode, address]
    up = partial(on_call.cluster.up, partitions=PARTITIONS, sidecar_arguments=[*SETTINGS, *flags])
    await asyncio.to_thread(up, 2, worker=worker)
    await on_call.page.goto(f"http://{on_call.cluster.addresses('m1').http}/")


async def test_incidents_of_an_application_are_reported_until_they_end(on_call: OnCall) -> None:
    cluster = on_call.cluster
    with running_postgres() as database:
        await start(on_call, "entities", database.url)

        async def cancel() -> None:
            listed = await on_call.parti("entities", "reminders", "Bill")
            assert re.search(r"one .*RuntimeError: the bank refuses", listed)
            await on_call.parti("entities", "cancel-reminder", "Bill", "one", "charge")

        async with Client(cluster.addresses("m1").app) as client:
            await on_call.give((await client.locate(key="one")).partition, "m2")
        async with on_call.sees("failing reminder", cancel):
            await on_call.parti("entities", "call", "Bill", "one", "open")
        async with on_call.sees("failing database", partial(asyncio.to_thread, database.start)):
            database.crash()
        restart = partial(asyncio.to_thread, cluster.reload_workers, ["m2"])
        async with on_call.sees("dead worker", restart):
            cluster.kill("m2", Part.WORKER)


async def test_a_stopped_feed_is_reported_until_it_continues(
    on_call: OnCall, tmp_path: Path
) -> None:
    with running("redis", tmp_path) as broker:
        await start(on_call, "feed", broker.address)

        async def skip() -> None:
            assert "no such product" in await on_call.parti("feeds", "list", "orders")
            await on_call.parti("feeds", "set-position", "orders", "--all", "--to", "new")

        async with Client(on_call.cluster.addresses("m1").app) as client:
            await on_call.give((await client.locate(key="one")).partition, "m2")
        async with on_call.sees("stopped feed", skip), broker.source("orders", PARTITIONS) as feed:
            await feed.publish("one", b"bad")


async def keep_sending(client: Client) -> None:
    while True:
        await client.send_many([Outgoing(partition=0)], timeout=2)
        await asyncio.sleep(0.1)  # its pace


@contextlib.asynccontextmanager
async def sending_through_a_relay(on_call: OnCall, *flags: str) -> AsyncIterator[HinderingRelay]:
    """Start three members, of which m2 sends to m3. All connections to m3 pass the relay."""
    cluster = on_call.cluster

    def peer_address() -> str:
        addresses = cluster.files.chosen_addresses("m3")
        if addresses is None:
            raise ConnectionRefusedError
        return addresses.peer

    relay = HinderingRelay(peer_address)
    async with contextlib.AsyncExitStack() as stack:
        address = (await stack.enter_async_context(relay)).address
        await start(on_call, "plain", "-", *flags)
        await asyncio.to_thread(cluster.add, sidecar_arguments=["--advertise-address", address])
        await on_call.give(0, "m3")
        client = await stack.enter_async_context(Client(cluster.addresses("m2").app))
        sending = asyncio.create_task(keep_sending(client))
        stack.push_async_callback(asyncio.wait, [sending])
        stack.callback(sending.cancel)
        yield relay


async def heal(relay: HinderingRelay) -> None:
    relay.hindered = None


@pytest.mark.long
@pytest.mark.alone
async def test_a_detour_is_reported_until_it_ends(on_call: OnCall) -> None:
    async with (
        sending_through_a_relay(on_call) as relay,
        on_call.sees("detour", partial(heal, relay)),
    ):
        relay.hindered = on_call.cluster.member("m2").sidecar.pid


async def test_incidents_between_members_are_reported_until_they_end(on_call: OnCall) -> None:
    cluster = on_call.cluster

    async def restart() -> None:
        await asyncio.to_thread(cluster.start_ended)

    async with sending_through_a_relay(on_call, "--no-detours") as relay:
        for name, lifetime_s in (("cut", 0), ("breaking link", 1)):
            async with on_call.sees(name, partial(heal, relay)):
                relay.hindered, relay.lifetime_s = cluster.member("m2").sidecar.pid, lifetime_s
        assert "link to a member keeps breaking" in cluster.files.log("m2", "sidecar").read_text()
        async with on_call.sees("lost quorum", restart):
            for name in ("m2", "m3"):
                cluster.kill(name)
            await expect(on_call.page.locator("#summary")).to_contain_text("state: no leader")
            await expect(on_call.page.locator("#problems")).to_contain_text("m2, m3: no answer")
