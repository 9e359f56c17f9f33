"""By default, a feed stops where retention has deleted unread records, and reports other gaps."""

import asyncio
import random

import pytest
from redis.asyncio import Redis

import parti
from parti.feeds import _limits as feed_limits
from parti.nats._positions import is_compaction, time_text
from parti.testing import FakeSidecar
from tests.feeds.memory import Seen, checkpoints, stored
from tests.process.ports import HOST
from tests.support.seeds import chosen_seeds
from tests.support.waiting import eventually

HOUR_NS = 3_600 * 10**9
LATEST = {"max_msgs_per_subject": 1}


async def outcome(sidecar, source, publish, delete, keys):
    """Run two records, publish others while the worker is down, and see what it does then."""
    seen = Seen()
    for number in (1, 2):
        await publish(keys[number - 1], number)
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await seen.wait(2)
    for number in (3, 4, 5):
        await publish(keys[number - 1], number)
    await delete()
    last = []

    def has_ended(one):
        last[:] = [one]
        return one.stopped or ("5" in seen.texts and one.position.startswith("5"))

    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, has_ended)
    assert ("5" in seen.texts) != bool(last[0].stopped)
    return "stops" if last[0].stopped else "reports" if last[0].gaps else "no gap"


@pytest.mark.external
@pytest.mark.parametrize(
    ("settings", "keys", "purge", "expected"),
    [
        ({"max_msgs": 3}, "abcde", None, "no gap"),
        ({"max_msgs": 2}, "abcde", None, "stops"),
        ({}, "abcde", {"keep": 1}, "stops"),
        ({}, "abcde", {"filter": "*.*.c"}, "reports"),
        (LATEST, "abccc", None, "reports"),
        (LATEST, "abbab", None, "reports"),
        (LATEST | {"max_age": HOUR_NS, "max_msgs": 9}, "abbab", None, "reports"),
        (LATEST | {"max_msgs": 2}, "abcde", None, "stops"),
        (LATEST | {"max_bytes": 10_000}, "abbab", None, "reports"),
        (LATEST | {"max_bytes": 100}, "abcde", None, "stops"),
        (LATEST | {"max_bytes": 150, "discard": "new"}, "abbab", None, "reports"),
    ],
)
async def test_nats(nats, sidecar, request, settings, keys, purge, expected):
    name = f"GAPS{request.node.callspec.indices['settings']}"
    await nats.create(name, 1, **settings)

    async def publish(key, number):
        await nats.publish(f"{name}.{key}", number)

    async def delete():
        if purge:
            await nats.call("STREAM.PURGE", name, purge)

    assert await outcome(sidecar, nats.source(name), publish, delete, keys) == expected


@pytest.mark.external
@pytest.mark.parametrize(
    ("keep", "deleted", "expected"),
    [
        (3, "", "no gap"),
        (2, "", "stops"),
        (5, "4-0", "reports"),
        (3, "3-0", "reports"),
        (2, "4-0", "stops"),
    ],
)
async def test_redis(brokers, sidecar, keep, deleted, expected):
    redis = brokers("redis")
    name = await redis.stream()
    async with Redis(host=HOST, port=redis.port) as client:

        async def publish(key, number):
            await client.xadd(f"{name}:0", {"key": key, "payload": number}, f"{number}-0")

        async def delete():
            await redis.trim(name, keep)
            if deleted:
                await client.xdel(f"{name}:0", deleted)

        assert await outcome(sidecar, redis.source(name), publish, delete, "abcde") == expected


@pytest.mark.external
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=10))
async def test_a_nats_partition_stops_only_if_records_expire_unread(nats, seed):
    """Workers stop right after their last record, sooner than any regular heartbeat."""
    rng, name, seen = random.Random(seed), f"QUIET{seed}", Seen()
    await nats.create(name, 4)
    async with FakeSidecar(partitions=4) as sidecar, parti.Client(sidecar.address) as client:

        def worker():
            return parti.Worker(seen, sidecar.address, sources=[nats.source(name)])

        async def all_are(holds):
            async def checked():
                return [bool(holds(one)) for one in await checkpoints(client)] == [True] * 4

            await eventually(checked, "every partition is as expected")

        epoch = 0
        for _ in range(3):
            await nats.publish(f"{name}.first", 0)
            keys = rng.choices("abcdefgh", k=rng.randint(1, 4))
            count = len(seen.messages) + 1 + len(keys)
            async with worker():
                await sidecar.wait_started()
                await all_are(lambda one, epoch=epoch: one.epoch > epoch and one.lag == 0)
                for key in keys:
                    await nats.publish(f"{name}.{key}", 1)
                await seen.wait(count)
            found = await checkpoints(client)
            assert [(one.stopped, one.gaps) for one in found] == [("", 0)] * 4
            assert [int(one.position.partition("@")[0]) for one in found] == [count] * 4
            epoch = max(one.epoch for one in found)
            await nats.trim(name, 0)
        await nats.publish(f"{name}.lost", 2)
        await nats.trim(name, 0)
        async with worker():
            await all_are(lambda one: one.stopped)


@pytest.mark.external
async def test_a_reader_that_stops_passes_no_record_that_it_has_not_run(nats, sidecar, monkeypatch):
    monkeypatch.setattr(feed_limits, "FETCH_RECORDS_MAX", 1)
    name, seen = await nats.stream(), Seen()
    seen.gates["1"] = asyncio.Event()
    await nats.publish(f"{name}.a", 1)
    # The window is full after one record, so no pull waits while the next one comes and goes.
    source = nats.source(name)
    async with parti.Worker(seen, sidecar.address, sources=[source], partition_credits=1) as worker:
        await eventually(lambda: seen.begun, "the first record runs")
        await nats.publish(f"{name}.a", 2)
        await nats.trim(name, 0)
        stopping = asyncio.create_task(worker.stop())
        await eventually(lambda: not worker.partitions, "the partition is leaving")
        seen.gates["1"].set()
        await stopping
    async with parti.Worker(seen, sidecar.address, sources=[nats.source(name)]):
        await stored(sidecar, lambda one: one.stopped)
    assert seen.texts == ["1"]


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"max_age": 2 * HOUR_NS}, True),
        ({"max_age": HOUR_NS}, False),
        ({"max_age": HOUR_NS, "discard": "new"}, False),
        ({"max_msgs": 3}, False),
        ({"max_msgs": 3, "discard": "new"}, True),
        ({"max_bytes": 150}, False),
        ({"max_bytes": 150, "discard": "new"}, True),
        ({"max_bytes": 200}, True),
    ],
)
def test_a_limit_that_may_have_deleted_the_records_rules_out_compaction(limits, expected):
    state = {"last_seq": 9, "bytes": 100}
    info = {"config": LATEST | limits, "ts": time_text(3 * HOUR_NS), "state": state}
    assert is_compaction(info, 5, 2 * HOUR_NS, 1_000) == expected


def test_a_full_stream_has_spared_unread_records_that_cannot_fill_it():
    state = {"last_seq": 9, "bytes": 100}
    info = {"config": LATEST | {"max_bytes": 100}, "ts": time_text(HOUR_NS), "state": state}
    assert [is_compaction(info, 5, 0, size) for size in (25, 26)] == [True, False]
