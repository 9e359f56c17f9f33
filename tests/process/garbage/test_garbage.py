"""Whatever has ended frees its buffers, descriptors and tasks without the garbage collector.

The collector counts objects, not bytes, so a few reference cycles can fill a container.
"""

import asyncio
from contextlib import aclosing, suppress
from functools import partial

import pytest

import parti
from parti_cli.dev.cluster import Part
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.settings import sidecar_flags
from parti_common.net.credentials import load_credentials
from parti_operator.admin_client import GrpcSidecars
from parti_proto import admin_pb2
from tests.process.garbage import callers, endings
from tests.process.garbage.rig import MEMBERS, PARTITIONS, TIMES, uncollected_cluster
from tests.process.gateway.harness import CARTS, GRPC
from tests.process.harness import WAIT_S
from tests.process.insisting import insist
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]


async def check_endings(rig, ways, chosen=endings.ENDINGS, *, with_client):
    for way in ways:
        for ending in chosen:
            name = f"{way.func.__name__} {way.args[0]}" if type(way) is partial else way.__name__
            title = f"{ending.__name__} of {name}"
            await rig.check(title, partial(ending, rig, way), with_client=with_client)


async def check_all(rig, *, sdk=(), others=()):
    """Check each ending of each caller. They share the losses, because a restart takes long."""
    await check_endings(rig, sdk, with_client=True)
    await check_endings(rig, others, with_client=False)
    for loss in endings.LOSSES:
        for ways in filter(None, (sdk, others)):
            calls, count = partial(loss, rig, *ways), len(ways) * TIMES
            await rig.check(loss.__name__, calls, with_client=ways is sdk, count=count)


def methods(caller, *names):
    return [partial(caller, name) for name in names]


async def test_messages(tmp_path):
    async with uncollected_cluster(tmp_path, "async_worker") as rig:
        blocking = [callers.sync_send, callers.sync_stream]
        await check_endings(rig, blocking, [endings.success, endings.failure], with_client=True)
        await check_all(
            rig,
            sdk=[callers.send, callers.send_many, callers.stream],
            others=[callers.http_send, callers.http_stream, callers.grpc_send, callers.grpc_stream],
        )


async def test_handlers_in_threads(tmp_path):
    async with uncollected_cluster(tmp_path, "plain_worker") as rig:
        await check_all(rig, sdk=[callers.send, callers.stream])


async def test_an_http_worker(tmp_path):
    flags = sidecar_flags(["worker_order=key"])
    async with uncollected_cluster(tmp_path, "http_server", *flags, http_path="/messages") as rig:
        await check_all(rig, sdk=[callers.send, callers.stream])


async def test_python_entities(tmp_path):
    async with uncollected_cluster(tmp_path, "entity_worker") as rig:
        for name, ending in (("refuse", endings.failure), ("later", endings.tell_and_reminder)):
            await check_endings(rig, methods(callers.entity_call, name), [ending], with_client=True)
        ways = [
            *methods(callers.entity_call, "turn", "read", "nested"),
            callers.entity_call_with_id,
            *methods(callers.entity_stream, "chunks", "resumable"),
            *methods(callers.entity_viewer, "watch", "broadcast"),
        ]
        await check_all(rig, sdk=ways)
        await rig.check_regular_collection()


async def test_the_entity_host(tmp_path):
    async with uncollected_cluster(tmp_path, "hosted_entities", entity_store="sqlite") as rig:
        ways = [*methods(callers.http_entity, "turn", "read", "chunks"), callers.http_viewer]
        await check_all(rig, others=ways)
        await rig.check_regular_collection()


@pytest.mark.parametrize("protocol", ["http", "grpc"])
async def test_the_gateway(tmp_path, protocol):
    settings = ["gateway_requests_per_key_max=1", "gateway_wait_ms=60s", "gateway_save_ms=0"]
    if protocol == "grpc":
        routes, ways = [CARTS], [callers.gateway_grpc]
        settings.append(GRPC)
    else:
        routes = ["/docs/{key}", "/brief/{key},timeout=250ms"]
        ways = [callers.gateway_request, callers.gateway_websocket]
    flags = gateway_flags(routes) + sidecar_flags(settings)
    async with uncollected_cluster(tmp_path, f"{protocol}_server", *flags) as rig:
        await check_all(rig, others=ways)
        await rig.check_regular_collection()


async def poll_as_the_operator(rig):
    identity = load_credentials(rig.cluster.files.certificates)
    operator = GrpcSidecars(lambda *_: None, lambda _: identity)
    addresses = {name: rig.cluster.addresses(name).admin for name in MEMBERS}

    async def sees_the_cluster():
        return (await operator.observe(addresses)).view

    await eventually(sees_the_cluster, "the leader answers")


async def scrape_metrics(rig):
    assert await rig.metric("m1", "parti_partitions_owned")


async def write_and_watch(rig):
    value, kv = bytes(endings.TEXT_BYTES), rig.client.kv
    async with aclosing(kv.watch("key")) as changes:
        await kv.put("key", value)
        assert (await anext(changes)).value == (await kv.get("key")).value == value


async def time_out_in_the_store(rig):
    value = bytes(endings.TEXT_BYTES)
    rig.cluster.pause("m1", Part.SIDECAR)
    for request in (partial(rig.client.kv.put, value=value), rig.client.kv.get):
        with suppress(parti.PartiError):
            await request("key", timeout=0.001)
            pytest.fail("a frozen sidecar has answered")
    rig.cluster.resume("m1", Part.SIDECAR)


async def take_a_lock(rig):
    async with rig.client.lock("lock"):
        pass


async def back_up(rig):
    with rig.cluster.admin("m1") as admin:
        assert list(admin.stub.Backup(admin_pb2.BackupRequest(), timeout=WAIT_S))


async def use_a_new_client(rig):
    async with parti.Client(rig.cluster.addresses("m2").app) as client:
        await client.send(key="key", payload=bytes(endings.TEXT_BYTES))
        await client.kv.put("key", bytes(endings.TEXT_BYTES))


async def join_and_stop_a_sender(rig):
    name = await asyncio.to_thread(rig.cluster.add, sidecar_arguments=["--role", "sender"])
    member_id = (await rig.members("m1"))[f"{name} (sender)"].member_id
    async with parti.Client(rig.cluster.addresses(name).app) as client:
        for partition in range(PARTITIONS):
            await client.send(partition=partition, payload=bytes(endings.TEXT_BYTES))
    await asyncio.to_thread(rig.cluster.stop_gracefully, name)
    await insist(rig, "m1", "SetIntent", member_id=member_id, intent=admin_pb2.INTENT_REMOVE)
    await rig.wait_member_gone(member_id, "m1")


async def check_repeated(rig, operation, count):
    async def repeat():
        for _ in range(count):
            await operation(rig)

    await rig.check(operation.__name__, repeat, with_client=True, count=count)


async def test_the_store_and_the_operation_of_a_cluster(tmp_path):
    async with uncollected_cluster(tmp_path, "async_worker") as rig:
        for operation in (
            poll_as_the_operator,
            scrape_metrics,
            write_and_watch,
            time_out_in_the_store,
            take_a_lock,
            back_up,
            use_a_new_client,
        ):
            await check_repeated(rig, operation, TIMES)


async def test_senders_that_come_and_go(tmp_path):
    async with uncollected_cluster(tmp_path, "async_worker") as rig:
        await check_repeated(rig, join_and_stop_a_sender, 3)
