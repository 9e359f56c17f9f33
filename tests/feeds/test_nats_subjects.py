"""A feed of core NATS, which has no positions."""

import asyncio
import contextlib
from datetime import UTC, datetime

import pytest

import parti
from parti.feeds import Feed
from parti.nats import NatsSubjects, StaticReader, _subscription
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import Checkpoint
from tests.feeds.commands import parti_command
from tests.feeds.memory import Memory, Seen, checkpoints, stored
from tests.feeds.servers import configured_nats, running
from tests.process.ports import HOST, claimed_base_port
from tests.support.waiting import eventually

TEMPLATE = "events.{{key}}.{{partition}}"


@contextlib.asynccontextmanager
async def reading(sidecar, source, seen, **options):
    async with parti.Worker(seen, sidecar.address, sources=[source], **options):
        await subscribed(source)
        yield


async def subscribed(source):
    await eventually(lambda: len(source._readers) == source.partitions, "all have subscribed")


@pytest.mark.external
async def test_only_the_owner_runs_a_partitions_messages_in_order(nats):
    keys, seen = ["John%20Doe", "ü", *"abcdefgh"], Seen()
    source = NatsSubjects(TEMPLATE, 4, nats.address, key_hash="xxh3:42")
    async with FakeSidecar(partitions=4) as sidecar, reading(sidecar, source, seen):
        await sidecar.revoke(0)
        kept = [key for key in keys if source.partition_of(key)]
        assert 0 < len(kept) < len(keys)
        for number in range(20):
            for key in keys:
                await source.publish(key, str(number), {"tag": "1"})
        await seen.wait(20 * len(kept))
    assert seen.by_key() == {key: list(range(20)) for key in kept}
    assert all(one.partition == source.partition_of(one.key) for one in seen.messages)
    assert {one.headers["tag"] for one in seen.messages} == {"1"}


@pytest.mark.external
async def test_no_position_is_saved_or_set_or_inherited(nats, sidecar):
    source, seen = NatsSubjects("log.{partition}", 1, nats.address), Seen()
    async with parti.Client(sidecar.address) as client:
        former = Checkpoint(9, "7", source_partitions=8, active=True, crashes=5, stopped="lost")
        await client.kv.put("parti/feeds/log/1/0", former.encoded())
        async with reading(sidecar, source, seen):
            await stored(sidecar, lambda one: one.lag == 0)
            revision = (await client.kv.get("parti/feeds/log/1/0")).revision
            await source.publish("a", "1")
            await seen.wait(1)
            line = f"feeds set-position log --all --to first --addr {sidecar.address}"
            assert "no positions" in await parti_command(line, fails=True)
            assert (await client.kv.get("parti/feeds/log/1/0")).revision == revision
        assert [one.position for one in await checkpoints(client)] == [""]
    log = Memory()
    log.add("a", 2)
    async with parti.Worker(seen, sidecar.address, sources=[log]):
        await seen.wait(2)


@pytest.mark.external
@pytest.mark.parametrize(("limit", "value"), [("WAITING_MAX", 3), ("WAITING_BYTES_MAX", 3)])
async def test_messages_beyond_the_limit_are_dropped_as_a_gap(
    nats, sidecar, monkeypatch, limit, value
):
    monkeypatch.setattr(_subscription, limit, value)
    source, seen = NatsSubjects(TEMPLATE, 1, nats.address), Seen()
    seen.gates["0"] = asyncio.Event()
    async with reading(sidecar, source, seen, partition_credits=1):
        await source.publish("a", "0")
        await eventually(lambda: seen.begun, "the first message runs")
        for number in range(1, 6):
            await source.publish("a", str(number))
        await eventually(lambda: source._readers[0][1].dropped == 2, "two are dropped")
        await stored(sidecar, lambda one: one.lag == 4)
        seen.gates["0"].set()
        await stored(sidecar, lambda one: one.gaps == 1 and one.lag == 0)
        await source.publish("a", "6")
        await seen.wait(5)
    assert seen.texts == ["0", "1", "2", "3", "6"]


@pytest.mark.external
async def test_a_misplaced_key_is_dropped_alone(nats, caplog):
    source, seen = NatsSubjects(TEMPLATE, 2, nats.address), Seen()
    own, other = (next(k for k in "abcdefgh" if source.partition_of(k) == n) for n in (0, 1))
    async with FakeSidecar(partitions=2) as sidecar, reading(sidecar, source, seen):
        client = await source._server.client()
        for key in (other, own):
            await client.publish(f"events.{key}.0", b"1")
        await seen.wait(1)
        await stored(sidecar, lambda one: one.gaps == 1)
    assert seen.by_key() == {own: [1]}
    assert "another hash" in caplog.text


@pytest.mark.external
async def test_a_feed_subscribes_again_after_an_outage(tmp_path, sidecar):
    with running("nats", tmp_path) as nats:
        source, seen = NatsSubjects(TEMPLATE, 1, nats.address), Seen()
        async with reading(sidecar, source, seen):
            nats.kill()
            await stored(sidecar, lambda one: one.error)
            with pytest.raises(ConnectionError):
                await source.check_broker()
            nats.start()
            await stored(sidecar, lambda one: not one.error)
            await source.publish("a", "1")
            await seen.wait(1)


@pytest.mark.external
async def test_a_denied_subscription_is_named(tmp_path, sidecar):
    user = "{user: shop, password: p, permissions: {subscribe: other}}"
    with (
        claimed_base_port() as port,
        configured_nats(tmp_path, port, f"authorization {{ users: [{user}] }}") as nats,
    ):
        source = NatsSubjects(TEMPLATE, 1, f"shop:p@{nats.address}")
        async with parti.Worker(Seen(), sidecar.address, sources=[source]):
            await stored(sidecar, lambda one: "events.*.0" in one.error and "grant" in one.error)


@pytest.mark.external
async def test_a_cancelled_handler_does_not_pass_for_a_stop_of_a_static_reader(nats, monkeypatch):
    async def handle(_record):
        raise asyncio.CancelledError

    monkeypatch.setenv("PARTITION_INDEX", "0")
    await nats.call("STREAM.CREATE", "HALT", {"name": "HALT", "subjects": ["halt.*"]})
    await nats.publish("halt.0", 1)
    where = {"stream": "HALT", "durable": "app", "servers": nats.address}
    with pytest.raises(RuntimeError, match="raised CancelledError"):
        await StaticReader("halt.{partition}", 1, handle, **where).run()


@pytest.mark.parametrize(
    "settings", [{"on_gap": "stop"}, {"start": datetime.now(UTC)}, {"positions": Seen()}]
)
def test_settings_that_need_positions_are_refused(settings):
    with pytest.raises(ValueError, match="stores no records"):
        Feed(NatsSubjects(TEMPLATE, 1, HOST), **settings)


def test_wrong_arguments_are_refused():
    with pytest.raises(ValueError, match="needs {partition}"):  # noqa: RUF043
        NatsSubjects("events.{key}", 1, HOST)
    with pytest.raises(ValueError, match="both stream= and durable="):
        StaticReader(TEMPLATE, 1, Seen(), stream="EVENTS", servers=HOST)
    with pytest.raises(TypeError, match="async def"):
        StaticReader(TEMPLATE, 1, print, servers=HOST)
