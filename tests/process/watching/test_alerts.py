"""All alerts of the chart on series of real sidecars: operation fires none, and each outage one.

The sidecars are scraped after each step, and promtool takes each scrape for a minute.
"""

import asyncio
import contextlib
import itertools
import re
import sys
import urllib.request
from collections import Counter

import pytest
from playwright.async_api import expect

import parti
from parti_cli.dev.cluster import DevCluster
from tests.charts.promtool import evaluate
from tests.process.chaos.slow_disk import set_slow
from tests.process.ports import claimed_base_port
from tests.process.watching import room_worker
from tests.process.watching.room_worker import Room
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(900),
]

WAIT_S = 90
SETTINGS = ["--election-ms", "2000", "--lease-ttl-ms", "6000"]
SIDECAR = (sys.executable, "-m", "tests.process.watching.stalling_sidecar")
OF_THE_TEST_MACHINE = "PartiOperatorAbsent|PartiLoopBlocked|PartiStorageSlow"
ROOMS = 6

fetch = urllib.request.build_opener(urllib.request.ProxyHandler({})).open


@pytest.fixture
def cluster(tmp_path):
    worker = [sys.executable, room_worker.__file__, f"sqlite:///{tmp_path / 'rooms.db'}"]
    with claimed_base_port() as port, DevCluster(tmp_path / "dev", sidecar_command=SIDECAR) as made:
        made.up(3, partitions=12, worker=worker, base_port=port, sidecar_arguments=SETTINGS)
        yield made


def scrape(cluster):
    """Return the value of each series by pod and name, with `up` as Prometheus adds it."""
    values = {(member.name, "up"): 0.0 for member in cluster.members()}
    for pod in cluster.running():
        with fetch(f"http://{cluster.addresses(pod).http}/metrics", timeout=WAIT_S) as answer:
            found = re.findall(r"^(parti_.*) (\S+)$", answer.read().decode(), re.MULTILINE)
        values |= {(pod, name): float(value) for name, value in [*found, ("up", 1)]}
    return values


def assert_fired(folder, scrapes, alerts):
    """Check that exactly these alerts have fired at some time."""
    given = []
    for pod, series in set().union(*scrapes):
        name, _, labels = series.removesuffix("}").partition("{")
        own = f'namespace="shop",parti_dev_cluster="rooms",pod="{pod}"'
        values = " ".join(str(each.get((pod, series), "stale")) for each in scrapes)
        given.append({"series": f"{name}{{{own},{labels}}}", "values": values})
    firing = f'ALERTS{{alertstate="firing",alertname!~"{OF_THE_TEST_MACHINE}"}}'
    check = {
        "expr": f"max by (alertname) (max_over_time({firing}[1d]))",
        "eval_time": f"{len(scrapes) - 1}m",
        "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
    }
    evaluate(folder, [{"interval": "1m", "input_series": given, "promql_expr_test": [check]}])


async def until_settled(cluster):
    def is_settled():
        rooms = [name for name in cluster.running() if name != "m4"]  # m4 only sends
        owned = Counter(each.owner for each in cluster.partitions("m1") if not each.target)
        voters = sum(cluster.status(name).raft_role in ("leader", "follower") for name in rooms)
        return voters == 3 and [*owned.values()] == [12 // len(rooms)] * len(rooms)

    await eventually(lambda: asyncio.to_thread(is_settled), "a settled cluster", WAIT_S)


@contextlib.asynccontextmanager
async def viewers(addresses):
    """Post to rooms whose viewers leave, stay, or renew over HTTP; yield the counts of each."""
    counts = Counter()

    async def come_and_go(client):
        for number in itertools.count():
            room = client.entity(Room, f"room-{number % ROOMS}", timeout=WAIT_S)
            async with contextlib.aclosing(room.follow()) as posts:
                await anext(posts)
                await room.say()
            counts["left"] += 1
            await asyncio.sleep(0.1)  # its pace

    async def stay(client, key):
        async for _ in client.entity(Room, key, timeout=WAIT_S).follow():
            counts["seen"] += 1

    def follow_until_timeout():
        url = f"http://{addresses.http}/v1/entities/Room/follow?key=room-0&timeout_ms=2000"
        request = urllib.request.Request(url, b"[]", {"Accept": "text/event-stream"})
        with fetch(request, timeout=WAIT_S) as events:
            counts["renewed"] += b"DEADLINE_EXCEEDED" in events.read()

    async def renew():
        while True:
            await asyncio.to_thread(follow_until_timeout)

    async with parti.Client(addresses.app) as client, asyncio.TaskGroup() as group:
        staying = (stay(client, f"room-{number}") for number in range(ROOMS))
        tasks = [group.create_task(each) for each in (come_and_go(client), renew(), *staying)]
        yield counts
        for task in tasks:
            task.cancel()


async def test_rolls_scaling_and_viewers_fire_no_alert(cluster, tmp_path):
    scrapes = []

    async def step(action, *arguments):
        await asyncio.to_thread(action, *arguments)
        await until_settled(cluster)
        wanted = counts + Counter(left=3, seen=3, renewed=1)
        await eventually(lambda: counts >= wanted, "answers", WAIT_S)
        scrapes.append(await asyncio.to_thread(scrape, cluster))

    await until_settled(cluster)
    sender = cluster.add(sidecar_arguments=["--role", "sender"])
    async with viewers(cluster.addresses(sender)) as counts:
        await step(lambda: None)
        for name in ("m1", "m2", "m3") * 2:
            await step(cluster.restart, name)
        await step(cluster.add)
        await step(cluster.remove, "m5")
    assert scrapes[-1][sender, "parti_raft_leader_changes_total"] >= 3
    assert_fired(tmp_path, scrapes, [])


async def test_each_outage_fires_an_alert(cluster, browser, tmp_path, pictures):
    def fires(alerts, minutes):
        assert_fired(tmp_path, [before, *[scrape(cluster)] * minutes], alerts)

    def is_stalled():
        return scrape(cluster)["m3", "parti_storage_stalled_seconds"] > 5

    await until_settled(cluster)
    before = scrape(cluster)
    set_slow(cluster.files.data_directory("m3"), 600_000)
    async with parti.Client(cluster.addresses("m1").app) as client:
        await client.kv.put("position", b"1")
    await eventually(is_stalled, "a stalled disk", WAIT_S)
    fires(["PartiStorageStalled"], minutes=2)

    cluster.kill("m3")
    link = ("m1", 'parti_link_failing{peer="m3"}')
    await eventually(lambda: scrape(cluster).get(link), "a failing link", WAIT_S)
    page = await browser.new_page(viewport={"width": 1200, "height": 900})
    await page.goto(f"http://{cluster.addresses('m1').http}/")
    await expect(page.locator("#problems")).to_contain_text("All partitions are served")
    await expect(page.locator("#members .badge")).to_have_text(["ready", "ready", "no answer"])
    await page.screenshot(path=pictures / "dead-member.png")

    cluster.kill("m2")
    await expect(page.locator("#summary")).to_contain_text("state: no leader")
    await expect(page.locator("#problems")).not_to_contain_text("are served")
    fires(["PartiNoLeader"], minutes=2)

    cluster.kill("m1")
    fires(["PartiSidecarsDown"], minutes=3)
