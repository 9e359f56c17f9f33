"""64 named partitions are consumed through scaling, restarts and kills, in both languages."""

import asyncio
import itertools
import random
import time
from collections import Counter

import pytest
from nats import connect, errors

import parti
from parti_cli.dev.cluster import DevCluster
from tests.consumers.programs import LANGUAGES, command_of, events_in, record
from tests.process.ports import claimed_base_port
from tests.support.clusters import wait_settled
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(900)]

# Each item has its own partition, because the items of a partition wait for each other in a move.
ITEMS = list({parti.partition_of(f"r{n}", 64): f"r{n}" for n in range(1_000)}.values())
SLOW, IDLE = ITEMS[:8], ITEMS[8:]


class Traffic:
    def __init__(self, cluster):
        self.cluster = cluster
        self.published = {}  # the time of each record, by item and number
        self.counts = Counter()
        self.over = False

    def events(self, what=None):
        logs = self.cluster.files.directory.rglob("worker.log")
        return [event for event in events_in(*logs) if what in (None, event.what)]

    async def publish(self, js, item):
        chance = random.Random(item)
        while not self.over:
            number = self.counts[item]
            ms = chance.choice((1, 50, 1_000, 7_000)) if item in SLOW else 1
            data, once = record(number, ms).encode(), {"Nats-Msg-Id": f"{item}/{number}"}
            try:
                await js.publish(f"S.{item}", data, headers=once)
            except errors.Error:
                await asyncio.sleep(0.1)  # the broker is restarting
                continue
            self.published[item, number] = time.time()
            self.counts[item] += 1
            await asyncio.sleep(ms / 1000 + chance.uniform(0.1, 0.3))

    async def after(self, step, *arguments):
        """Take a step, and wait until the cluster has settled and every item has run since."""
        await asyncio.to_thread(step, *arguments)
        await asyncio.to_thread(wait_settled, self.cluster, timeout_s=90)
        await self.until_ended({(item, self.counts[item]) for item in ITEMS})

    async def until_ended(self, wanted):
        async def ended():
            await asyncio.sleep(0.5)  # reading the logs is expensive
            return wanted <= {(event.item, event.number) for event in self.events("ended")}

        await eventually(ended, "the records have run", 90)


def check_moves(traffic):
    events, pauses_s = traffic.events(), []
    for item in ITEMS:
        own = [event for event in events if event.item == item]
        expected = [(what, n) for n in range(len(own)) for what in ("began", "ended")]
        assert [(event.what, event.number) for event in own] == expected[: len(own)], item
        pauses_s += [
            later.at_s - traffic.published[item, later.number]
            for earlier, later in itertools.pairwise(own)
            if item in IDLE and later.epoch != earlier.epoch
        ]
    print(f"{len(pauses_s)} idle moves, longest pause {max(pauses_s):.3f} s")  # noqa: T201
    assert len(pauses_s) >= 32
    assert max(pauses_s) < 1


def check_crashes(traffic, killed):
    began, repeats = traffic.events("began"), 0
    for item in ITEMS:
        for earlier, later in itertools.pairwise(event for event in began if event.item == item):
            if later.number != earlier.number + 1:
                assert later.number == earlier.number, (earlier, later)
                assert earlier.process in killed - {later.process}, (earlier, later)
                repeats += 1
    print(f"{len(traffic.published)} records, {repeats} repeated by kills")  # noqa: T201


async def disturb(traffic, nats):
    cluster, killed = traffic.cluster, set()
    await traffic.after(lambda: None)
    await traffic.after(cluster.add)
    await traffic.after(cluster.restart, "m2")
    # Removing a member deletes its folder.
    cluster.files.log("m4", "worker").rename(cluster.files.directory / "worker.log")
    await traffic.after(cluster.remove, "m4")
    check_moves(traffic)
    nats.kill()
    nats.start()
    await traffic.after(lambda: None)
    for name in ("m3", "m1"):
        killed.add(events_in(cluster.files.log(name, "worker"))[-1].process)
        await asyncio.to_thread(cluster.kill, name)
        await traffic.after(cluster.restart, name)
    return killed


@pytest.mark.parametrize("language", LANGUAGES)
async def test_only_a_kill_repeats_a_record_and_none_is_lost(language, nats, tmp_path):
    worker = [*command_of(language), nats.address, "S"]
    await nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.*"]})
    with claimed_base_port() as port, DevCluster(tmp_path / "cluster") as cluster:
        await asyncio.to_thread(cluster.up, 3, worker=worker, base_port=port)
        await asyncio.to_thread(wait_settled, cluster, timeout_s=90)
        async with parti.Client(cluster.addresses("m1").app) as client:
            await client.items("regions").add_many(ITEMS)
        traffic = Traffic(cluster)
        async with await connect(nats.address) as broker, asyncio.TaskGroup() as publishers:
            for item in ITEMS:
                publishers.create_task(traffic.publish(broker.jetstream(), item))
            try:
                killed = await disturb(traffic, nats)
            finally:
                traffic.over = True
        await traffic.until_ended(set(traffic.published))
        check_crashes(traffic, killed)
