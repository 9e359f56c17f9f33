"""By default, a feed stops where retention has deleted unread records, and reports other gaps."""

import pytest
from redis.asyncio import Redis

import parti
from parti.nats._positions import is_compaction, time_text
from tests.feeds.memory import Seen, stored
from tests.process.ports import HOST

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


@pytest.mark.parametrize(
    ("limits", "expected"),
    [({"max_age": 2 * HOUR_NS}, True), ({"max_age": HOUR_NS}, False), ({"max_bytes": 9}, False)],
)
def test_a_limit_that_may_have_deleted_the_records_rules_out_compaction(limits, expected):
    info = {"config": LATEST | limits, "ts": time_text(3 * HOUR_NS), "state": {"last_seq": 9}}
    assert is_compaction(info, 5, 2 * HOUR_NS) == expected
