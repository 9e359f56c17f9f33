"""The recipes in examples/feeds run unchanged, with a real NATS server."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from nats import connect

import parti
from examples.feeds.to_entities import Account
from parti.feeds import Feed
from parti.nats import NatsStream, prepare, stream_config
from parti.testing import FakeSidecar
from tests.feeds.commands import python
from tests.feeds.memory import Seen, stored
from tests.support.layout import ROOT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]

RECIPES = ROOT / "examples" / "feeds"


async def test_items_follow_a_bucket(nats, sidecar):
    async def are(*wanted):
        return await client.items("regions").list() == list(wanted)

    async with await connect(nats.address) as broker, parti.Client(sidecar.address) as client:
        bucket = await broker.jetstream().create_key_value(bucket="REGIONS")
        await client.items("regions").add_many(["stale", "typo"])
        for key, value in {"eu.west": b'{"weight": 5}', "us": b"", "typo": b"{"}.items():
            await bucket.put(key, value)
        async with python(sidecar, nats, f"{RECIPES}/kv_items.py", "REGIONS", "regions"):
            kept = ("typo", 1, None)
            await eventually(lambda: are(("eu.west", 5, None), kept, ("us", 1, None)), "a copy")
            await bucket.delete("eu.west")
            await bucket.put("us", b'{"data": "gold"}')
            await eventually(lambda: are(kept, ("us", 1, "gold")), "the changes")


async def test_repeated_records_have_one_effect_on_an_entity(nats, sidecar, tmp_path):
    async def has_read_all():
        saved = await client.kv.get(f"positions/{name}/0")
        return saved and saved.value.startswith(b"3@")

    name = await nats.stream()
    await nats.publish(f"{name}.alice", 5, 5, 1)
    async with (
        parti.EntityWorker(Account, store=f"sqlite:///{tmp_path}/db", address=sidecar.address),
        parti.Client(sidecar.address) as client,
    ):
        for _ in range(2):
            async with python(sidecar, nats, f"{RECIPES}/to_entities.py", name):
                await eventually(has_read_all, "the position is saved")
            assert await client.entity(Account, "alice").deposit(0) == 11
            await client.kv.delete(f"positions/{name}/0")  # as if it had crashed before saving


async def test_a_record_is_posted_until_the_server_accepts_it(nats, sidecar):
    statuses, posted = [429, 500, 302, 200, 204], []

    async def serve(request):
        sequence = request.headers["Parti-Position"].partition("@")[0]
        posted.append((request.headers["Parti-Key"], sequence, await request.text()))
        return web.Response(status=statuses.pop(0), headers={"Location": "/login"})

    name = await nats.stream()
    await nats.publish(f"{name}.zoë", "a", "b")
    async with (
        RawTestServer(serve, host="127.0.0.1") as server,
        python(sidecar, nats, f"{RECIPES}/to_http.py", name, str(server.make_url("/"))) as poster,
    ):
        await stored(sidecar, lambda one: one.position.startswith("2@"))
        poster.terminate()
        assert await poster.wait() == 0
    assert posted == 4 * [("zo%C3%AB", "1", "a")] + [("zo%C3%AB", "2", "b")]


async def test_publishers_with_a_seeded_hash_are_read_with_free_placement(nats):
    await prepare(stream_config("SEEDED", "seeded.{{ .PartitionID }}.{{key}}", 2), nats.address)
    await nats.publish(f"seeded.{1 - parti.partition_of('a', 2)}.a", 1, 2)
    seen, feed = Seen(), Feed(NatsStream("SEEDED", nats.address), free_placement=True)
    async with FakeSidecar(partitions=2) as own, parti.Worker(seen, own.address, sources=[feed]):
        await seen.wait(2)
    assert seen.by_key() == {"a": [1, 2]}
