"""NATS as it runs in production: limits, permissions, leaf nodes, and a cluster behind one URL."""

import asyncio
import contextlib
from functools import partial

import pytest

import parti
from parti.feeds import SourceError
from parti.nats import NatsStream, _consumer, prepare, stream_config
from parti.nats._server import ApiError, Server
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, dead_letter_of_first_record, stored
from tests.feeds.servers import Nats, configured_nats, insist, started
from tests.manual.pages import DOCS, written
from tests.process.ports import HOST, claimed_base_port

pytestmark = [pytest.mark.process, pytest.mark.external]

PREPARE = "nats prepare ORDERS --subject 'orders.*'"
NEEDED = [
    "$JS.API.STREAM.INFO.ORDERS",
    "$JS.API.CONSUMER.CREATE.ORDERS.>",
    "$JS.API.CONSUMER.MSG.NEXT.ORDERS.>",
    "$JS.API.CONSUMER.DELETE.ORDERS.>",
    "_INBOX.>",
]


@pytest.fixture
def port():
    with claimed_base_port() as base:
        yield base


async def fill(url, count, **options):
    await prepare(stream_config("ORDERS", "orders.*", 1), url, **options)
    async with NatsStream("ORDERS", url, **options) as stream:
        for number in range(count):
            await stream.publish("a", str(number), {"tag": "1"})


async def test_pulls_respect_the_batch_limit_of_the_server(tmp_path, port, sidecar):
    seen = Seen()
    with configured_nats(tmp_path, port, "jetstream { limits { max_request_batch: 2 } }") as nats:
        await fill(nats.address, 5)
        async with parti.Worker(seen, sidecar.address, sources=[nats.source("ORDERS")]):
            await seen.wait(5)


async def test_a_refused_pull_counts_as_stalled(nats, sidecar, monkeypatch):
    monkeypatch.setattr(_consumer, "HEARTBEAT_S", 2 * _consumer.PULL_S)  # the server refuses this
    async with parti.Worker(Seen(), sidecar.address, sources=[nats.source(await nats.stream())]):
        await stored(sidecar, lambda one: "refused a pull" in one.error and "400" in one.error)


def users(allowed):
    permissions = f"{{publish: {allowed}, subscribe: {allowed}}}"
    shop = f"{{user: shop, password: p, permissions: {permissions}}}"
    return f"authorization {{ users: [{{user: admin, password: p}}, {shop}] }}"


@pytest.mark.parametrize("missing", [one for one in NEEDED if "DELETE" not in one])
async def test_a_missing_permission_is_named(tmp_path, port, sidecar, missing):
    with configured_nats(tmp_path, port, users([one for one in NEEDED if one != missing])) as nats:
        await fill(f"admin:p@{nats.address}", 1)
        source, named = NatsStream("ORDERS", f"shop:p@{nats.address}"), missing.rstrip(">").lower()
        async with parti.Worker(Seen(), sidecar.address, sources=[source]):
            await stored(sidecar, lambda one: named in one.error.lower() and "grant" in one.error)


async def test_the_documented_permissions_suffice(tmp_path, port, sidecar):
    page = written(DOCS / "reference/feeds.md")
    assert [one for one in NEEDED if f"`{one}`" not in page] == []
    with configured_nats(tmp_path, port, users([*NEEDED, "dead.*"])) as nats:
        admin = f"admin:p@{nats.address}"
        await fill(admin, 1)
        await prepare(stream_config("DEAD", "dead.*", 1), admin)
        source = NatsStream("ORDERS", f"shop:p@{nats.address}")
        await dead_letter_of_first_record(sidecar, source, "dead.{key}")
        async with (
            NatsStream("DEAD", admin) as dead,
            contextlib.aclosing(dead.read(0, "")) as items,
        ):
            assert (await anext(items)).headers["tag"] == "1"


async def test_prepare_fits_the_limits_of_an_account(tmp_path, port, sidecar):
    limits = "max_file: 1G, max_mem: 0, max_consumers: 10, max_bytes_required: true"
    account = f"accounts {{ A {{ jetstream {{ {limits} }}, users: [{{user: a, password: p}}] }} }}"
    with configured_nats(tmp_path, port, account) as nats:
        url, seen = f"a:p@{nats.address}", Seen()
        line = f"{PREPARE} --server {url} --partitions"
        assert "--max-bytes" in await parti_command(f"{line} 1", fails=True)
        assert "allows 10 consumers" in await parti_command(f"{line} 8 --max-bytes 1MB", fails=True)
        with pytest.raises(SourceError, match="needs 11"):
            await prepare(stream_config("OWN", "own.*", 1, max_consumers=11, max_bytes=99), url)
        assert "created" in await parti_command(f"{line} 1 --max-bytes 10MiB")
        await fill(url, 1)
        async with parti.Worker(seen, sidecar.address, sources=[NatsStream("ORDERS", url)]):
            await seen.wait(1)


async def test_a_stream_in_another_domain_is_used_through_a_leaf_node(tmp_path, port, sidecar):
    leaves = f"{HOST}:{port + 2}"
    hub = f"jetstream {{ domain: hub }}\nleafnodes {{ listen: {leaves} }}"
    edge = f'jetstream {{ domain: edge }}\nleafnodes {{ remotes: [{{url: "nats://{leaves}"}}] }}'
    with (
        configured_nats(tmp_path / "hub", port, hub),
        configured_nats(tmp_path / "edge", port + 1, edge) as leaf,
    ):
        await insist(partial(fill, leaf.address, 0, domain="hub"))
        line = f"{PREPARE} --partitions 1 --server {leaf.address} --domain"
        assert "unchanged" in await parti_command(f"{line} hub")
        assert "domain typo" in await parti_command(f"{line} typo", fails=True)
        with pytest.raises(SourceError, match="domain="):
            await leaf.source("ORDERS").__aenter__()
        await fill(leaf.address, 2, domain="hub")
        seen, source = Seen(), NatsStream("ORDERS", leaf.address, domain="hub")
        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await seen.wait(2)


@pytest.mark.parametrize("key_length", [36, 1_000])
async def test_the_search_for_strays_keeps_a_leaf_node_connected(tmp_path, port, key_length):
    leaves, limit = f"{HOST}:{port + 2}", 16_384
    hub = f"max_payload: {limit}\njetstream {{ domain: hub }}\nleafnodes {{ listen: {leaves} }}"
    edge = f'jetstream {{ domain: edge }}\nleafnodes {{ remotes: [{{url: "nats://{leaves}"}}] }}'
    config = stream_config("ORDERS", "orders.*", 1)
    keys = [str(number).rjust(key_length, "k") for number in range(limit // key_length + 1)]
    with (
        configured_nats(tmp_path / "hub", port, hub) as nats,
        configured_nats(tmp_path / "edge", port + 1, f"max_payload: {limit}\n{edge}") as leaf,
    ):
        await insist(partial(fill, leaf.address, 0, domain="hub"))
        async with NatsStream("ORDERS", leaf.address, domain="hub") as source:
            await asyncio.gather(*map(source.publish, keys))
            assert await source.stray_records() is None
            await nats.call("STREAM.UPDATE", "ORDERS", {"name": "ORDERS", "subjects": ["orders.*"]})
            await asyncio.gather(*map(source.publish, keys))
            assert await prepare(config, leaf.address, domain="hub") == "updated"
            assert set() < set(await source.stray_records()) < {f"orders.{key}" for key in keys}


async def test_prepare_notices_a_halved_count_in_a_stream_that_it_cannot_list(tmp_path, port):
    with configured_nats(tmp_path, port, "max_payload: 4096") as nats:
        await prepare(stream_config("ORDERS", "orders.*", 20), nats.address)
        async with NatsStream("ORDERS", nats.address) as source:
            keys = (str(number).rjust(1_000, "k") for number in range(200))
            await asyncio.gather(*map(source.publish, keys))
        await nats.call("STREAM.UPDATE", "ORDERS", {"name": "ORDERS", "subjects": ["orders.*"]})
        with pytest.raises(SourceError, match="not 10"):
            await prepare(stream_config("ORDERS", "orders.*", 10), nats.address)


async def test_other_servers_are_tried_when_the_only_given_one_is_down(tmp_path, port):
    routes = [f"nats://{HOST}:{port + 10 + n}" for n in range(2)]
    with contextlib.ExitStack() as stack:
        servers = [Nats(tmp_path / f"n{n}", port + n) for n in range(2)]
        for server, route in zip(servers, routes, strict=True):
            cluster = ("--cluster_name", "two", "--cluster", route, "--routes", ",".join(routes))
            login = ("--name", server.folder.name, "--user", "shop", "--pass", "a/b")
            stack.enter_context(started(server, *cluster, *login))
        connection = Server("ANY", f"shop:a%2Fb@{servers[0].address}", {})

        async def knows_the_other():
            if not (await connection.client()).discovered_servers:
                raise ApiError("not announced yet")

        async def is_at_the_other():
            if (await connection.client()).connected_url.port != servers[1].port:
                raise ApiError("the break is not noticed yet")

        try:
            await insist(knows_the_other)
            servers[0].kill()
            await insist(is_at_the_other)
        finally:
            await connection.close()
