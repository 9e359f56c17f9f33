"""examples/orders loses no record and runs no region twice, with a real NATS and real faults."""

import asyncio
import itertools
import json
import re
from collections import defaultdict
from datetime import UTC, datetime

import nats
import pytest

from parti_cli.dev.cluster import DevCluster, Part
from tests.feeds.servers import Nats
from tests.process.ports import claimed_base_port
from tests.sdks.suites import output
from tests.support.layout import ROOT
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

EXAMPLE = ROOT / "examples" / "orders"
REGIONS = [f"region-{number}" for number in range(12)]


def events_of(cluster):
    """Return the log lines of all workers as objects, in the order of their times."""
    events = [
        json.loads(line) | {"member": path.parent.name}
        for path in cluster.files.directory.glob("members/*/worker.log")
        for line in re.findall(r'^\{.*"region":.*\}$', path.read_text(), re.MULTILINE)
    ]
    for event in events:
        event["time"] = datetime.fromisoformat(event["time"])
    return sorted(events, key=lambda event: event["time"])


def consumers(events):
    """Return the member that consumes each region now; assert that there never were two."""
    running = defaultdict(set)
    for event in events:
        if event["msg"] == "killed":
            for members in running.values():
                members.discard(event["member"])
            continue
        members = running[event["region"]]
        (members.discard if event["msg"] == "stopped" else members.add)(event["member"])
        assert len(members) <= 1, (event, members)
    return {region: member for region, members in running.items() for member in members}


async def publish(address, published, over):
    """Publish until `over` is set. nats-py can swallow a cancellation that meets a reply."""
    async with await nats.connect(address) as client:
        for number, region in enumerate(itertools.cycle(REGIONS)):
            if over.is_set():
                return
            await client.jetstream().publish(f"orders.{region}", b"%d" % number, timeout=30)
            published.add(str(number))
            await asyncio.sleep(0.01)


async def survive_faults(cluster, address):
    published, kills, over = set(), [], asyncio.Event()

    def current():
        return consumers(sorted([*events_of(cluster), *kills], key=lambda event: event["time"]))

    async def consumed_by(*members):
        def holds():
            now = current()
            return len(now) == len(REGIONS) and set(now.values()) == set(members)

        await eventually(holds, f"{members} consume all regions")

    await consumed_by("m1", "m2", "m3")
    publishing = asyncio.create_task(publish(address, published, over))
    try:
        await asyncio.to_thread(cluster.add)
        await consumed_by("m1", "m2", "m3", "m4")
        cluster.pause("m2", Part.SIDECAR)
        await consumed_by("m1", "m3", "m4")
        cluster.resume("m2", Part.SIDECAR)
        await consumed_by("m1", "m2", "m3", "m4")
        await asyncio.to_thread(cluster.stop_gracefully, "m4")
        await consumed_by("m1", "m2", "m3")
        kills.append({"msg": "killed", "member": "m3", "time": datetime.now(UTC)})
        await asyncio.to_thread(cluster.kill, "m3")
        kills[0]["time"] = datetime.now(UTC)
        await consumed_by("m1", "m2")
        assert not publishing.done(), publishing.result()
    finally:
        over.set()
        await asyncio.wait({publishing}, timeout=60)
    publishing.result()
    await eventually(
        lambda: published <= {event.get("order") for event in events_of(cluster)},
        "every order is handled",
    )
    assert len(published) > len(REGIONS)
    assert len(current()) == len(REGIONS)


async def test_no_order_is_lost_and_no_region_has_two_consumers(tmp_path):
    command = go_worker_app(EXAMPLE)
    with claimed_base_port() as port, claimed_base_port() as base_port:
        broker = Nats(tmp_path / "nats", port)
        broker.start()
        try:
            with DevCluster(tmp_path / "cluster") as cluster:
                worker = ["env", f"NATS_URL=nats://{broker.address}", *command]
                await asyncio.to_thread(cluster.up, 3, worker=worker, base_port=base_port)
                output([*command, *REGIONS], ROOT, PARTI_ADDRESS=cluster.addresses("m1").app)
                await survive_faults(cluster, broker.address)
        finally:
            broker.kill()
