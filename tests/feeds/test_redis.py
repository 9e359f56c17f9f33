"""Redis: deleted entries, exact dead letters, URL options, fail-overs, Sentinel and Cluster."""

import asyncio
import contextlib
from datetime import UTC, datetime

import pytest
from redis import RedisError
from redis.asyncio import Redis

import parti
from parti.feeds import Feed, Gap, SourceError
from parti.redis import RedisStreams, _server
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, dead_letter_of_first_record, stored
from tests.feeds.servers import RedisSentinel, RedisServer, started
from tests.process.ports import HOST, claimed_base_port
from tests.support.relay import Relay
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]

NO_SYNC_DELAY = ("--repl-diskless-sync-delay", 0)


@pytest.fixture(autouse=True)
def _short_blocking_reads(monkeypatch):
    monkeypatch.setattr(_server, "BLOCK_MS", 100)


@pytest.fixture
def redis(brokers):
    return brokers("redis")


@pytest.fixture
def port():
    with claimed_base_port() as base:
        yield base


@pytest.fixture
def pair(tmp_path, port):
    """A primary and its replica."""
    with (
        started(RedisServer(tmp_path / "a", port), *NO_SYNC_DELAY) as primary,
        started(RedisServer(tmp_path / "b", port + 1), "--replicaof", HOST, port) as replica,
    ):
        yield primary, replica


async def command(server, *words):
    """Run a command and return its reply without any conversion."""
    async with Redis(host=HOST, port=server.port, protocol=2) as client:
        client.response_callbacks.clear()
        return await client.execute_command(*words)


async def until_reply_has(text, server, *words):
    async def has():
        return text in str(await command(server, *words))

    await eventually(has, f"{words} shows {text}", 60)


async def until_published(source, key, payload):
    async def published():
        with contextlib.suppress(RedisError, _server.RedisClusterException):
            await source.publish(key, payload)
            return True
        return False

    await eventually(published, "a primary accepts the record", 60)


async def test_an_entry_deleted_in_the_middle_stops_the_feed_before_the_next(redis, sidecar):
    name, seen = await redis.stream(), Seen()
    for number in (1, 2, 3):
        await command(redis, "XADD", f"{name}:0", f"{number}-0", "key", "a", "payload", number)
    await command(redis, "XDEL", f"{name}:0", "2-0")
    feed = Feed(redis.source(name), on_gap="stop")
    async with parti.Worker(seen, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: "position 2-0" in one.error and seen.texts)
        assert seen.begun == ["1"]
        at = f"--partition 0 --addr {sidecar.address}"
        await parti_command(f"feeds set-position {name} --after 2-0 {at}")
        await seen.wait(2)
    assert seen.texts == ["1", "3"]


async def test_deleting_entries_that_were_read_is_no_gap(redis):
    name = await redis.stream()
    for number in (1, 2, 3):
        await command(redis, "XADD", f"{name}:0", f"{number}-0", "payload", number)
    await command(redis, "XDEL", f"{name}:0", "2-0")
    async with redis.source(name) as source, contextlib.aclosing(source.read(0, "2-0/2")) as items:
        assert (await anext(items)).position.startswith("3-0/3/")


async def test_deleting_the_entry_at_the_position_is_no_loss(redis):
    name = await redis.stream()
    for number in (1, 2, 3):
        await command(redis, "XADD", f"{name}:0", f"{number}-0", "payload", number)
    async with redis.source(name) as source:
        position = await source.with_proof(0, "2-0")
        await command(redis, "XDEL", f"{name}:0", "2-0")
        async with contextlib.aclosing(source.read(0, position)) as items:
            assert (await anext(items)).payload == b"3"


async def test_trimming_is_reported_to_a_reader_that_started_at_an_id(redis):
    name = await redis.stream()
    for number in range(1, 10):
        await command(redis, "XADD", f"{name}:0", f"{number}-0", "payload", number)
    async with redis.source(name) as source, contextlib.aclosing(source.read(0, "1-0")) as items:
        assert [(await anext(items)).payload for _ in range(4)] == [b"2", b"3", b"4", b"5"]
        await redis.trim(name, keep=1)
        assert isinstance(await anext(items), Gap)


async def test_a_dead_letter_has_the_exact_fields_of_its_entry(redis, sidecar):
    name, fields = await redis.stream(), [b"\xff", b"\xfe", b"tag", b"1", b"tag", b"2"]
    await command(redis, "XADD", f"{name}:0", "*", *fields)
    await dead_letter_of_first_record(sidecar, redis.source(name), f"{name}:dead")
    ((_, letter),) = await command(redis, "XRANGE", f"{name}:dead", "-", "+")
    assert letter[: len(fields)] == fields
    assert all(one.startswith(b"parti-") for one in letter[len(fields) :: 2])


@pytest.mark.parametrize(
    "query", ["protocol=3", "decode_responses=True", "max_connections=1", "socket_timeout=4"]
)
async def test_options_in_the_url_do_not_break_reading(redis, query, monkeypatch):
    monkeypatch.setattr(_server, "BLOCK_MS", 60_000)
    name = await redis.stream()
    async with (
        RedisStreams(name, f"redis://{redis.address}/0?{query}", partitions=1) as source,
        contextlib.aclosing(source.read(0, "")) as items,
    ):
        if "timeout" in query:
            await anext(items)  # an idle read returns before the socket times out
        await asyncio.gather(source.publish("a", b"\xff"), source.publish("a", b"\xff"))
        assert (await anext(items)).payload == b"\xff"


async def test_reader_and_publisher_follow_a_name_to_the_new_primary(pair, port, sidecar):
    (old, new), seen = pair, Seen()
    async with (
        Relay(old.port, port=port + 2) as name,
        RedisStreams("orders", name.address, partitions=1) as publisher,
        parti.Worker(
            seen, sidecar.address, sources=[RedisStreams("orders", name.address, partitions=1)]
        ),
    ):
        await publisher.publish("a", "1")
        await seen.wait(1)
        await until_reply_has("payload", new, "XRANGE", "orders:0", "-", "+")
        await command(new, "REPLICAOF", "NO", "ONE")
        name.target = new.port
        await command(old, "REPLICAOF", HOST, port + 3)  # demoted, and cut off from new entries
        await publisher.publish("a", "2")
        await seen.wait(2)
    assert seen.texts == ["1", "2"]


async def test_a_reader_that_was_not_blocked_at_the_demotion_reconnects(pair, port):
    old, new = pair
    async with (
        Relay(old.port, port=port + 2) as name,
        RedisStreams("orders", name.address, partitions=1) as source,
    ):
        await command(new, "REPLICAOF", "NO", "ONE")
        await command(old, "REPLICAOF", HOST, port + 3)
        await command(new, "XADD", "orders:0", "*", "payload", "1")
        name.target = new.port
        with pytest.raises(ConnectionError, match="replica"):
            await anext(source.read(0, ""))
        async with contextlib.aclosing(source.read(0, "")) as items:
            assert (await anext(items)).payload == b"1"


async def test_a_feed_follows_a_fail_over_by_sentinel(pair, port, tmp_path, sidecar):
    (old, new), seen = pair, Seen()
    await until_reply_has("master_link_status:up", new, "INFO", "replication")
    with started(RedisSentinel(tmp_path / "s", port + 2), old.port) as sentinel:
        with pytest.raises(SourceError, match=r"redis\+sentinel://"):
            await RedisStreams("orders", sentinel.address, partitions=1).__aenter__()
        url = f"redis+sentinel://{HOST}:{port + 3},{sentinel.address}/shop/1"  # the first is down
        source = RedisStreams("orders", url, partitions=1)
        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await stored(sidecar, lambda one: one.epoch)
            await source.publish("a", "1")
            await seen.wait(1)
            await until_reply_has("db1:keys=2", new, "INFO", "keyspace")
            await until_reply_has("link-status', b'ok", sentinel, "SENTINEL", "REPLICAS", "shop")
            await command(sentinel, "SENTINEL", "FAILOVER", "shop")
            await until_reply_has("role:master", new, "INFO", "replication")
            old.kill()
            await until_published(source, "a", "2")
            await seen.wait(2)
    assert seen.texts == ["1", "2"]


async def test_sentinel_and_primary_have_separate_passwords(tmp_path, port):
    passwords = ("sentinel auth-pass shop a/b", "requirepass watch")
    with (
        started(RedisServer(tmp_path / "a", port), "--requirepass", "a/b"),
        started(RedisSentinel(tmp_path / "s", port + 1), port, *passwords) as sentinel,
    ):
        url, login = f"redis+sentinel://:a%2Fb@{sentinel.address}/shop", {"password": "watch"}
        async with RedisStreams("orders", url, partitions=1, sentinel_kwargs=login) as source:
            await source.publish("a", "1")
            assert await source.lag(0, "") == 1


@contextlib.asynccontextmanager
async def redis_cluster(folder, port):
    """Run two primaries with half of the slots each, and a replica of the second."""
    with contextlib.ExitStack() as stack:
        nodes = [RedisServer(folder / str(n), port + n) for n in range(3)]
        for node in nodes:
            bus = ("--cluster-port", node.port + 10, "--cluster-require-full-coverage", "no")
            stack.enter_context(started(node, "--cluster-enabled", "yes", *bus, *NO_SYNC_DELAY))
        await command(nodes[0], "CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        await command(nodes[1], "CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for node in nodes[1:]:
            await command(node, "CLUSTER", "MEET", HOST, port, port + 10)
        for node in nodes:
            await until_reply_has("cluster_slots_ok:16384", node, "CLUSTER", "INFO")
            await until_reply_has("cluster_state:ok", node, "CLUSTER", "INFO")
        await command(nodes[2], "CLUSTER", "REPLICATE", await command(nodes[1], "CLUSTER", "MYID"))
        await until_reply_has("master_link_status:up", nodes[2], "INFO", "replication")
        yield nodes


async def until_nodes_agree(nodes):
    """Wait until all nodes have the same view of roles, epochs, links and slots.

    Primaries deny their vote to a replica with an older view, and it then waits a minute.
    A vote is lost if the primary has heard of the replica but has no link to it yet.
    """

    async def view_of(node):
        lines = (await command(node, "CLUSTER", "NODES")).decode().splitlines()
        rows = sorted(line.split() for line in lines)
        info = (await command(node, "CLUSTER", "INFO")).split()
        epoch = [line for line in info if line.startswith(b"cluster_current_epoch")]
        return epoch, [(row[0], row[3], row[6:]) for row in rows]

    async def views_are_equal():
        first, *others = [await view_of(node) for node in nodes]
        return all(view == first for view in others)

    await eventually(views_are_equal, "the nodes agree", 60)


async def move_slot(key, source, target):
    slot = await command(source, "CLUSTER", "KEYSLOT", key)
    ids = [await command(node, "CLUSTER", "MYID") for node in (source, target)]
    await command(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", ids[0])
    await command(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", ids[1])
    await command(source, "MIGRATE", HOST, target.port, key, 0, 10_000)
    for node in (target, source):
        await command(node, "CLUSTER", "SETSLOT", slot, "NODE", ids[1])


async def test_a_feed_reads_a_cluster_through_a_slot_move_and_a_fail_over(tmp_path, port):
    seen, keys = Seen(), "abcdefghijkl"

    async def publish_round(number):
        for key in keys:
            await until_published(source, key, str(number))
        await seen.wait(len(keys) * (number + 1))

    async def replica_is_promoted():
        return b"role:master" in await command(replica, "INFO", "replication")

    async with redis_cluster(tmp_path, port) as (first, second, replica):
        source = RedisStreams("orders", first.address, partitions=4)
        async with (
            FakeSidecar(partitions=4) as sidecar,
            parti.Worker(seen, sidecar.address, sources=[source]),
        ):
            await stored(sidecar, lambda one: one.epoch)
            await publish_round(0)
            assert await command(second, "KEYS", "orders:?")
            await move_slot((await command(first, "KEYS", "orders:?"))[0], first, second)
            await publish_round(1)
            await until_nodes_agree([first, second, replica])
            await command(replica, "CLUSTER", "FAILOVER")
            await eventually(replica_is_promoted, "the cluster has failed over", 60)
            second.kill()
            await publish_round(2)
    assert seen.by_key() == {key: [0, 1, 2] for key in keys}


async def test_a_time_is_refused_in_a_stream_whose_ids_are_not_times(redis):
    name = await redis.stream()
    await command(redis, "XADD", f"{name}:0", "7-0", "payload", "unread")
    async with redis.source(name) as source:
        with pytest.raises(SourceError, match=r"not times.*7-0"):
            await source.position_at(0, datetime(2026, 5, 1, tzinfo=UTC))
        assert await source.position_at(0, None) == "7-0/1"
