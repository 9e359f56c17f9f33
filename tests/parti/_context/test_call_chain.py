"""A handler's send that would deadlock fails at once; all other sends are accepted."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future
from contextlib import asynccontextmanager

import pytest

from parti import (
    Client,
    HandlerFailed,
    Message,
    NotExecuted,
    PartiError,
    Reason,
    Reply,
    SyncClient,
    Worker,
)
from parti.testing import FakeSidecar
from parti_common.formats import chains

AT_ONCE_S = 5.0  # the messages themselves have 30 s
Eventually = Callable[[Callable[[], bool]], Awaitable[None]]
Handle = Callable[[Client, Message], Awaitable[object]]


@asynccontextmanager
async def serving(
    sidecar: FakeSidecar, handle: Handle, concurrency: str = "partition"
) -> AsyncIterator[Client]:
    """Run a worker whose handler gets a client, and yield that client."""
    async with Client(sidecar.address) as client:

        async def handler(message: Message) -> str:
            if message.payload:
                await handle(client, message)
            return f"{message.partition}"

        async with Worker(handler, sidecar.address, concurrency=concurrency):  # type: ignore[arg-type]
            await sidecar.wait_started()
            yield client


async def direct(client: Client, message: Message) -> None:
    await client.send(partition=message.partition)


async def bounded(client: Client, message: Message) -> None:
    async with asyncio.timeout(20):
        await direct(client, message)


async def many(client: Client, message: Message) -> None:
    from parti import Outgoing  # noqa: PLC0415

    for outcome in await client.send_many([Outgoing(partition=message.partition)]):
        assert isinstance(outcome, NotExecuted)
        raise outcome


async def test_a_handler_reaches_the_partition_with_its_number_in_another_cluster(
    sidecar: FakeSidecar,
) -> None:
    async with (
        FakeSidecar(cluster_id="other") as other,
        serving(other, direct) as far,
        serving(sidecar, lambda _near, message: direct(far, message)) as near,
    ):
        assert (await near.send(partition=0, payload=b"on")).payload == b"0"


async def test_a_deadlock_is_detected_through_another_address_of_the_cluster(sidecar) -> None:
    alias = sidecar.address.replace("127.0.0.1", "localhost")
    async with Client(alias) as other, serving(sidecar, lambda _, m: direct(other, m)) as client:
        assert other.address != client.address
        await other.send(partition=0)
        with pytest.raises(HandlerFailed, match="would wait for itself"):
            await client.send(partition=0, payload="go", timeout=AT_ONCE_S)


@pytest.mark.parametrize("way", [direct, bounded, many])
@pytest.mark.parametrize("refused_by", ["sidecar", "worker"])
async def test_a_message_that_would_wait_for_itself_fails_at_once(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, way: Handle, refused_by: str
) -> None:
    """A 0.1 sidecar ignores the chain; then the worker refuses the message."""
    if refused_by == "worker":
        monkeypatch.setattr(chains, "waiting_partitions", lambda _headers: {})
    async with serving(sidecar, way) as client:
        with pytest.raises(PartiError) as caught:
            await client.send(partition=0, payload="go", timeout=AT_ONCE_S)
    assert "would wait for itself" in str(caught.value)


async def test_a_self_send_from_an_awaited_child_task_times_out(sidecar: FakeSidecar) -> None:
    async def handle(client: Client, message: Message) -> None:
        await asyncio.gather(client.send(partition=message.partition, timeout=0.1))

    async with serving(sidecar, handle) as client:
        with pytest.raises(HandlerFailed, match="DEADLINE_EXCEEDED"):
            await client.send(partition=0, payload="go")


async def test_the_refusal_is_not_executed_and_names_a_remedy(sidecar: FakeSidecar) -> None:
    refused: list[NotExecuted] = []

    async def handle(client: Client, message: Message) -> None:
        try:
            await client.send(partition=message.partition)
        except NotExecuted as error:
            refused.append(error)

    async with serving(sidecar, handle) as client:
        await client.send(partition=0, payload="go")
    (error,) = refused
    assert error.reason is Reason.INVALID_ARGUMENT
    assert "Worker(concurrency='key')" in error.message


async def test_a_cycle_of_partitions_fails_at_the_send_that_closes_it(sidecar: FakeSidecar) -> None:
    ran: list[int] = []

    async def handle(client: Client, message: Message) -> None:
        ran.append(message.partition)
        following = (message.partition + 1) % 3
        await client.send(partition=following, payload="go", headers=message.headers)

    async with serving(sidecar, handle) as client, asyncio.timeout(AT_ONCE_S):
        with pytest.raises(HandlerFailed, match="partition 0 waits for the reply"):
            await client.send(partition=0, payload="go", headers={"trace": "1"})
    assert ran == [0, 1, 2]


async def test_a_plain_handler_s_blocking_self_send_is_refused(sidecar: FakeSidecar) -> None:
    with SyncClient(sidecar.address) as inner:

        def handle(message: Message) -> None:
            if message.payload:
                inner.send(partition=message.partition)

        async with Worker(handle, sidecar.address), Client(sidecar.address) as client:
            async with asyncio.timeout(AT_ONCE_S):
                with pytest.raises(HandlerFailed, match="would wait for itself"):
                    await client.send(partition=0, payload="go")


async def test_a_background_self_send_runs_after_the_handler(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    tasks: list[asyncio.Task[object]] = []

    async def handle(client: Client, message: Message) -> None:
        tasks.append(asyncio.create_task(client.send(partition=message.partition)))
        await asyncio.sleep(0.05)  # the message is sent meanwhile

    async with serving(sidecar, handle) as client:
        await client.send(partition=0, payload="go")
        await eventually(tasks[0].done)
        tasks[0].result()


@pytest.mark.parametrize(("concurrency", "same_key"), [("key", False), ("free", True)])
async def test_independent_lanes_may_wait_for_each_other(
    sidecar: FakeSidecar, concurrency: str, *, same_key: bool
) -> None:
    keys = (f"key {number}" for number in range(1_000))
    other = next(key for key in keys if sidecar.partition_of(key) == sidecar.partition_of("a"))

    async def handle(client: Client, _message: Message) -> None:
        await client.send(key="a" if same_key else other)

    async with serving(sidecar, handle, concurrency) as client:
        await client.send(key="a", payload="go", timeout=AT_ONCE_S)


async def test_a_self_send_to_the_same_key_is_refused(sidecar: FakeSidecar) -> None:
    async def handle(client: Client, message: Message) -> None:
        await client.send(key=message.key)

    async with serving(sidecar, handle, "key") as client, asyncio.timeout(AT_ONCE_S):
        with pytest.raises(HandlerFailed, match="would wait for itself"):
            await client.send(key="a", payload="go")


async def test_on_assigned_cannot_wait_for_its_own_partition(sidecar: FakeSidecar) -> None:
    refused: list[NotExecuted] = []
    async with Client(sidecar.address) as client:

        async def on_assigned(partition: int, _epoch: int) -> None:
            try:
                await client.send(partition=partition)
            except NotExecuted as error:
                refused.append(error)

        async def handle(_message: Message) -> None:
            """Do nothing."""

        begun = time.monotonic()
        async with Worker(handle, sidecar.address, on_assigned=on_assigned):
            await sidecar.wait_started()
    assert len(refused) == sidecar.partitions
    assert time.monotonic() - begun < AT_ONCE_S


async def test_the_application_sees_only_its_own_headers(sidecar: FakeSidecar) -> None:
    seen: list[dict[str, str]] = []

    async def handle(client: Client, message: Message) -> None:
        seen.append(dict(message.headers))
        if message.partition == 0:
            await client.send(partition=1, payload="go", headers={"a": "b"})

    async with serving(sidecar, handle) as client:
        await client.send(partition=0, payload="go")
    assert seen == [{}, {"a": "b"}]


async def test_a_background_thread_may_send_to_the_handler_s_partition(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    tasks: list[asyncio.Task[object]] = []
    with SyncClient(sidecar.address) as inner:

        async def handle(_client: Client, _message: Message) -> None:
            tasks.append(asyncio.create_task(asyncio.to_thread(inner.send, partition=0)))
            await eventually(lambda: sidecar.received_count == 2)

        async with serving(sidecar, handle) as client:
            await client.send(partition=0, payload="go")
            await tasks[0]


async def test_an_async_handler_s_blocking_self_send_is_refused(sidecar: FakeSidecar) -> None:
    async def program(inner: SyncClient) -> None:
        async def handle(message: Message) -> None:
            if message.payload:
                inner.send(partition=0, timeout=10)

        async with Worker(handle, sidecar.address), Client(sidecar.address) as client:
            await client.send(partition=0, payload="go")

    with SyncClient(sidecar.address) as inner, pytest.raises(HandlerFailed, match="for itself"):
        await asyncio.to_thread(asyncio.run, program(inner))


async def test_background_sends_of_a_plain_handler_run_in_order(sidecar: FakeSidecar) -> None:
    loop = asyncio.get_running_loop()
    sends: list[Future[Reply]] = []
    ran: list[int] = []

    def send(partition: int, payload: object = "") -> Future[Reply]:
        sending = client.send(partition=partition, payload=str(payload))
        return asyncio.run_coroutine_threadsafe(sending, loop)

    def handle(message: Message) -> None:
        if message.payload == b"go":
            for number in range(20):
                send(1).result()  # flushes the earlier sends while the handler runs
                sends.append(send(0, number))
        elif message.payload:
            ran.append(int(message.payload))

    async with Client(sidecar.address) as client, Worker(handle, sidecar.address):
        await client.send(partition=0, payload="go")
        await asyncio.gather(*map(asyncio.wrap_future, sends))
    assert ran == list(range(20))


async def test_a_task_that_a_plain_callback_has_started_may_send_later(
    sidecar: FakeSidecar,
) -> None:
    loop = asyncio.get_running_loop()
    started = asyncio.Event()
    ticks: list[Future[Reply]] = []

    async def tick(partition: int) -> Reply:
        await started.wait()
        return await client.send(partition=partition)

    def load(partition: int, _epoch: int) -> None:
        ticks.append(asyncio.run_coroutine_threadsafe(tick(partition), loop))

    worker = Worker(lambda _: None, sidecar.address, on_assigned=load)
    async with Client(sidecar.address, retry=False) as client, worker:
        await sidecar.wait_started()
        started.set()
        await asyncio.gather(*map(asyncio.wrap_future, ticks))


async def test_a_handler_that_stops_its_worker_does_not_wait_for_itself(
    sidecar: FakeSidecar,
) -> None:
    async def handle(_message: Message) -> str:
        await worker.stop()
        return "bye"

    worker = Worker(handle, sidecar.address, drain_timeout=10)
    async with Client(sidecar.address) as client, asyncio.TaskGroup() as group:
        group.create_task(worker.run())
        assert (await client.send(partition=0)).payload == b"bye"
