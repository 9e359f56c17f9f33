"""Requests and WebSockets through real gateways, while partitions move."""

import asyncio

import pytest

import parti
from parti_proto import admin_pb2
from tests.parti_gateway.wire import CLOSE, frame, request
from tests.process.gateway.harness import PATIENT, gateway_cluster
from tests.process.harness import WAIT_S
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

RESTART = (CLOSE, (1012).to_bytes(2, "big"))


@pytest.mark.slow
async def test_a_document_is_saved_before_its_next_owner_opens_it(tmp_path):
    slow_store = ("--save-s", "0.2")
    async with gateway_cluster(
        tmp_path, 2, *PATIENT, "gateway_save_ms=4s", options=slow_store
    ) as harness:
        key, _ = await harness.key_at("m2")
        editor, owner, epoch = await harness.edit("m1", key)
        assert owner == "m2"

        stopping = asyncio.create_task(asyncio.to_thread(harness.cluster.stop_gracefully, "m2"))
        assert await editor.read_frame() == RESTART
        editor.send(frame(b"", CLOSE, masked=True))
        _, owner, next_epoch = await harness.edit("m1", key)
        await stopping

        assert (owner, next_epoch) == ("m1", epoch + 1)
        assert harness.history(key) == [
            "m2 opened",
            "m2 closed",
            "m2 saved",
            "m1 opened",
        ]


@pytest.mark.long
@pytest.mark.alone
async def test_without_a_save_time_a_slow_store_has_the_document_open_twice(tmp_path):
    slow_store = ("--save-s", "5")
    async with gateway_cluster(tmp_path, 2, "gateway_save_ms=0", options=slow_store) as harness:
        key, partition = await harness.key_at("m2")
        editor, _, _ = await harness.edit("m1", key)
        await harness.move(partition, "m1", "m1")
        assert await editor.read_frame() == RESTART
        editor.send(frame(b"", CLOSE, masked=True))
        await harness.edit("m1", key)
        await harness.wait_history(key, "m2 saved")
        assert harness.history(key)[-2:] == ["m1 opened", "m2 saved"]


async def increment(harness, key: str, owner: str) -> int:
    answer = (await harness.ask("m1", f"/docs/{key}", "POST")).json()
    assert answer["member"] == owner
    return answer["value"]


async def move(harness, partition: int, member: str) -> None:
    await harness.move(partition, member, "m1")
    await harness.wait_owner(partition, member, "m1")


@pytest.mark.parametrize(
    ("settings", "options", "is_fresh"),
    [
        (["gateway_evict_path=/cache/{key}"], [], True),
        (["gateway_partitions_path=/partitions", "gateway_health_path=/health"], [], True),
        pytest.param([], ["--check-epoch"], True, marks=pytest.mark.long),
        pytest.param([], [], False, marks=pytest.mark.long),
    ],
    ids=["evict path", "partitions path", "epoch header", "unsupported"],
)
async def test_a_server_forgets_a_key_that_has_been_elsewhere(
    tmp_path, settings, options, is_fresh
):
    async with gateway_cluster(
        tmp_path, 2, *PATIENT, "gateway_save_ms=0", *settings, options=options
    ) as harness:
        key, partition = await harness.key_at("m2")
        values = [await increment(harness, key, "m2")]
        for member in ("m1", "m2"):
            await move(harness, partition, member)
            values.append(await increment(harness, key, member))

        # The server keeps its memory while only its sidecar restarts.
        await move(harness, partition, "m1")
        values.append(await increment(harness, key, "m1"))
        await harness.restart_sidecar("m2")
        await move(harness, partition, "m2")
        values.append(await increment(harness, key, "m2"))
        assert values == ([1, 2, 3, 4, 5] if is_fresh else [1, 2, 2, 3, 3])


async def test_a_long_response_delays_its_move_but_not_its_neighbours_and_is_load(tmp_path):
    async with gateway_cluster(tmp_path, 2, *PATIENT, "move_patience_ms=60s") as harness:
        key, partition = await harness.key_at("m2")
        stream = await harness.connect("m1")
        stream.send(request(f"/docs/{key}/stream"))
        await stream.read_until(b"\r\n\r\n.")
        await harness.wait_metric("m2", "parti_load", 0.001)
        # A later report follows the notice that the response is long.
        await harness.ask("m2", "/static")
        await harness.wait_metric("m2", "parti_gateway_requests_total", 1)

        await harness.move(partition, "m1", "m1")

        async def is_announced() -> bool:
            return bool((await harness.table("m2"))[partition].target)

        await eventually(is_announced, "the owner has seen the announcement")
        assert await increment(harness, key, "m2") == 1
        (harness.notes / "finish").touch()
        assert await stream.read(1) == b"."
        await harness.wait_owner(partition, "m1", "m1")
        assert await increment(harness, key, "m1") == 2

        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            with pytest.raises(parti.NotExecuted, match="gateway"):
                await client.send(key=key, payload=b"", timeout=WAIT_S)


async def test_a_member_that_prepares_to_stop_keeps_no_connection_alive(tmp_path):
    async def closes():
        return (await harness.ask("m1", "/static/a")).headers.get("connection") == "close"

    def prepare_to_stop():
        with harness.cluster.admin("m1", 60) as admin:
            admin.call(admin.stub.PrepareToStop, admin_pb2.PrepareToStopRequest())

    async with gateway_cluster(tmp_path, 2, *PATIENT) as harness:
        assert not await closes()
        await asyncio.to_thread(prepare_to_stop)
        await eventually(closes, "the gateway closes connections")
