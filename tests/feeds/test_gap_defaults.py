"""By default, a feed stops where retention has deleted unread records, and reports other gaps."""

import asyncio
import contextlib
import random

import pytest
from redis.asyncio import Redis

import parti
from parti.feeds import Progress
from parti.feeds import _limits as feed_limits
from parti.nats._consumer import ENVELOPE_BYTES
from parti.nats._positions import limit_that_may_have_deleted, time_text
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
        (LATEST, "abcde", {"keep": 0}, "stops"),
        (LATEST | {"max_bytes": 10 << 20}, "abbab", None, "reports"),
        (LATEST | {"max_bytes": 100_000, "max_msg_size": 1_000}, "abbab", None, "reports"),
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
async def test_a_loss_stops_a_nats_feed_although_compaction_has_emptied_the_stream(nats, sidecar):
    await nats.create("SHRUNK", 1, max_bytes=10_000, **LATEST)

    async def publish(key, number):  # the fourth record evicts the third, and the fifth replaces it
        await nats.publish(f"SHRUNK.{key}", "4" * 9_950 if number == 4 else number)

    async def check_size():
        assert (await nats.call("STREAM.INFO", "SHRUNK"))["state"]["bytes"] < 100

    assert await outcome(sidecar, nats.source("SHRUNK"), publish, check_size, "abcdd") == "stops"
    await stored(sidecar, lambda one: "max_bytes" in one.stopped and "discard" in one.stopped)


@pytest.mark.external
async def test_a_nats_position_in_a_backlog_keeps_the_time_of_its_record(nats, monkeypatch):
    """With the time of the stream's last record, an expiry would pass for compaction."""
    monkeypatch.setattr(feed_limits, "FETCH_BYTES_MAX", 1)
    name = await nats.stream()
    await nats.publish(f"{name}.a", *["x" * 600_000] * 2)
    async with nats.source(name) as source, contextlib.aclosing(source.read(0, "")) as items:
        record, progress = await anext(items), await anext(items)
    assert progress == Progress(record.position)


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
        ({"max_age": 2 * HOUR_NS}, ""),
        ({"max_age": HOUR_NS}, "max_age"),
        ({"max_age": HOUR_NS, "discard": "new"}, "max_age"),
        ({"allow_msg_ttl": True}, "allow_msg_ttl"),
        ({"max_msgs": 4}, ""),
        ({"max_msgs": 3}, "max_msgs"),
        ({"max_msgs": 3, "discard": "new"}, ""),
        ({"max_bytes": 2_100 + 2 * ENVELOPE_BYTES, "max_msg_size": -1}, ""),
        ({"max_bytes": 2_099 + 2 * ENVELOPE_BYTES, "max_msg_size": -1}, "max_bytes"),
        ({"max_bytes": 120 + 2 * ENVELOPE_BYTES, "max_msg_size": 10}, ""),
        ({"max_bytes": 150, "discard": "new"}, ""),
    ],
)
def test_a_limit_that_may_have_deleted_unread_records_is_named(limits, expected):
    state = {"last_seq": 9, "messages": 2, "bytes": 100}
    info = {"config": LATEST | limits, "ts": time_text(3 * HOUR_NS), "state": state}
    assert limit_that_may_have_deleted(info, 5, 2 * HOUR_NS, 1_000) == expected


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(20, new=100))
def test_no_record_that_a_limit_has_deleted_passes_for_compacted(seed):
    """A model of the server: a record replaces its subject's, and then the oldest make room."""
    rng, payload_max = random.Random(seed), 1 << 20
    config = LATEST | {"max_bytes": rng.randint(2, 6) << 20, "max_msgs": rng.randint(3, 12)}
    kept, evicted = {}, 0  # sequence and size by subject, oldest first
    for last in range(1, 40):
        kept.pop(subject := rng.randrange(8), None)
        kept[subject] = last, rng.choice((1, payload_max)) + rng.choice((30, ENVELOPE_BYTES))
        size = sum(one[1] for one in kept.values())
        while size > config["max_bytes"] or len(kept) > config["max_msgs"]:
            evicted, freed = kept.pop(next(iter(kept)))
            size -= freed
        state = {"last_seq": last, "messages": len(kept), "bytes": size}
        info = {"config": config, "ts": time_text(HOUR_NS), "state": state}
        for position in range(evicted):
            assert limit_that_may_have_deleted(info, position, 0, payload_max)
