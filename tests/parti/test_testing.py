"""The test tools of `parti.testing`."""

import asyncio
from functools import partial

import grpc
import grpc.aio
import pytest

from parti import Client, HandlerFailed, Message, NotExecuted, Worker
from parti._serving.handler import Handler
from parti.testing import FakeSidecar, run_handler
from parti_proto import app_pb2


async def echo(message: Message) -> str:
    return f"{message.partition} {message.epoch} {message.key.decode()} {message.payload.decode()}"


async def test_run_handler_calls_async_and_plain_handlers() -> None:
    def plain(message: Message) -> bytes:
        return b"%d" % message.epoch

    assert await run_handler(echo, "p", key="k", partition=2, epoch=3) == b"2 3 k p"
    assert await run_handler(plain, epoch=7) == b"7"


async def test_run_handler_shows_headers_and_remaining_time() -> None:
    async def handle(message: Message) -> None:
        assert message.headers == {"a": "b"}
        assert 0 < message.remaining <= 5

    assert await run_handler(handle, headers={"a": "b"}, timeout=5) == b""


async def test_run_handler_refuses_what_a_worker_would() -> None:
    async def handle(message: Message) -> bytes:
        return 5  # type: ignore[return-value]

    with pytest.raises(TypeError, match="bytes, str or None"):
        await run_handler(handle)


class AsyncCall:
    async def __call__(self, message: Message) -> bytes:
        return message.payload


async def suffixed(suffix: str, message: Message) -> str:
    return message.payload.decode() + suffix


def needs_a_loop(_message: Message) -> None:
    asyncio.get_running_loop()


@pytest.mark.parametrize(
    ("handler", "outcome"),
    [
        (AsyncCall(), b"p"),
        (partial(suffixed, "!"), b"p!"),
        (lambda message: suffixed("!", message), b"p!"),
        (partial(AsyncCall()), b"p"),
        (needs_a_loop, "RuntimeError: no running event loop"),
    ],
    ids=["async call", "partial", "lambda", "partial of async call", "plain"],
)
async def test_run_handler_accepts_what_a_worker_accepts(
    sidecar: FakeSidecar, handler: Handler, outcome: bytes | str
) -> None:
    async def in_test() -> bytes:
        try:
            return await run_handler(handler, "p")
        except Exception as error:
            raise HandlerFailed(f"{type(error).__name__}: {error}") from error

    async def in_worker() -> bytes:
        async with Worker(handler, sidecar.address), Client(sidecar.address) as client:
            return (await client.send(partition=0, payload="p")).payload

    for reply in (in_worker, in_test):
        if isinstance(outcome, bytes):
            assert await reply() == outcome
        else:
            with pytest.raises(HandlerFailed, match=outcome):
                await reply()


async def test_held_messages_are_parked_and_then_delivered() -> None:
    async with (
        FakeSidecar(partitions=2) as sidecar,
        Worker(echo, sidecar.address),
        Client(sidecar.address) as client,
    ):
        sidecar.hold()
        sends = [asyncio.create_task(client.send(partition=n % 2)) for n in range(10)]
        await sidecar.wait_until(lambda: sidecar.parked_count == 10, 5)
        sidecar.resume()
        await asyncio.gather(*sends)


@pytest.mark.slow
async def test_moving_under_load_loses_nothing_and_epochs_rise() -> None:
    async with (
        FakeSidecar(partitions=2) as sidecar,
        Worker(echo, sidecar.address),
        Client(sidecar.address) as client,
    ):
        await sidecar.wait_started()

        async def load() -> list[int]:
            return [(await client.send(partition=0)).epoch for _ in range(300)]

        loading = asyncio.create_task(load())
        moved = [await sidecar.move(0) for _ in range(20)]
        epochs = await loading
    assert moved == list(range(2, 22))
    assert epochs == sorted(epochs)


async def test_revoking_a_partition_that_is_starting_waits_until_it_is_released() -> None:
    loading, loaded = asyncio.Event(), asyncio.Event()
    events: list[str] = []

    async def on_assigned(partition: int, epoch: int) -> None:
        loading.set()
        await loaded.wait()
        events.append(f"assigned {epoch}")

    async def on_revoked(partition: int, epoch: int) -> None:
        events.append(f"revoked {epoch}")

    async with (
        FakeSidecar(partitions=1) as sidecar,
        Worker(echo, sidecar.address, on_assigned=on_assigned, on_revoked=on_revoked),
        Client(sidecar.address) as client,
    ):
        await loading.wait()
        revoking = asyncio.create_task(sidecar.revoke(0))
        sending = asyncio.create_task(client.send(partition=0))
        await sidecar.wait_until(lambda: sidecar.parked_count == 1, 5)
        assert not revoking.done()
        loaded.set()
        await revoking
        assert events == ["assigned 1", "revoked 1"]
        assert sidecar.parked_count == 1
        assert await sidecar.assign(0) == 2
        assert (await sending).epoch == 2


async def test_partition_that_is_starting_can_be_cut_off() -> None:
    loading = asyncio.Event()

    async def on_assigned(partition: int, epoch: int) -> None:
        loading.set()
        if epoch == 1:
            await asyncio.Event().wait()

    async with (
        FakeSidecar(partitions=1) as sidecar,
        Worker(echo, sidecar.address, on_assigned=on_assigned),
    ):
        await loading.wait()
        sidecar.cut_off(0)
        assert await sidecar.assign(0) == 2


async def test_worker_that_stops_while_it_starts_partitions_hands_them_over() -> None:
    loaded = asyncio.Event()

    async def on_assigned(partition: int, epoch: int) -> None:
        await loaded.wait()

    async with FakeSidecar() as sidecar:
        worker = Worker(echo, sidecar.address, on_assigned=on_assigned)
        async with worker:
            await worker.ready()
            stopping = asyncio.create_task(worker.stop())
            stream = sidecar._worker
            assert stream is not None
            await sidecar.wait_until(lambda: stream.closing, 5)
            loaded.set()
            async with asyncio.timeout(5):
                await stopping


async def test_two_fakes_have_ports_of_their_own() -> None:
    async with FakeSidecar() as one, FakeSidecar() as two:
        assert one.address != two.address


async def test_unary_send_of_other_languages_works_too() -> None:
    async with FakeSidecar() as sidecar, Worker(echo, sidecar.address):
        await sidecar.wait_started()
        async with grpc.aio.insecure_channel(sidecar.address) as channel:
            send = channel.unary_unary(
                "/parti.v1.Router/Send",
                request_serializer=app_pb2.SendRequest.SerializeToString,
                response_deserializer=app_pb2.SendReply.FromString,
            )
            reply = await send(app_pb2.SendRequest(partition=3, payload=b"p"), timeout=5)
            assert (reply.payload, reply.partition, reply.epoch) == (b"3 1  p", 3, 1)
            with pytest.raises(grpc.aio.AioRpcError):
                await send(app_pb2.SendRequest(partition=999), timeout=5)


@pytest.mark.slow
async def test_full_parking_refuses() -> None:
    async with FakeSidecar(partitions=1, in_flight_max=10_000) as sidecar:
        sidecar.hold()
        async with Client(sidecar.address, retry=False) as client:
            sends = [asyncio.create_task(client.send(partition=0)) for _ in range(4_097)]
            with pytest.raises(NotExecuted, match="PARKING_FULL"):
                await sends[-1]
        await asyncio.gather(*sends, return_exceptions=True)
