"""What a handler leaves in its task or thread does not reach another message."""

import asyncio
import inspect
import sqlite3
import threading
import traceback
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, closing, suppress

import pytest

import parti
from parti._limits import HANDLER_THREADS, WORKER_SLICE_MS
from parti._serving import lanes
from parti_common.clocks import lease_clock_ns
from tests.parti.streaming_helpers import outcome, serving
from tests.support.waiting import until

WINDOW_FILLER = bytes(100_000)


@pytest.mark.parametrize("first", [b"generator", b"suspends"])
async def test_cancelling_the_task_of_a_finished_handler_hits_no_other_message(
    first: bytes,
) -> None:
    tasks = []

    async def chunks() -> AsyncIterator[str]:
        yield "a"

    async def handle(message: parti.Message) -> object:
        for task in tasks:
            task.cancel()
        tasks.append(asyncio.current_task())
        return chunks() if message.payload == b"generator" else await asyncio.sleep(0, "a")

    async with serving("fake", handle) as setup:
        sends = [setup.client.send(key="k", payload=x) for x in (first, b"suspends") * 3]
        assert [reply.payload for reply in await asyncio.gather(*sends)] == [b"a"] * 6


async def test_a_runner_that_is_cancelled_at_any_moment_leaves_no_lane_behind() -> None:
    async def handle(message: parti.Message) -> bytes:
        asyncio.current_task().cancel()
        return message.payload

    def cancel_runners() -> None:
        for task in asyncio.all_tasks():
            if task.get_name() == "parti-worker-runner":
                task.cancel()

    async with serving("fake", handle) as setup:
        ownership = setup.worker._ownership

        def cancel_after_this_frame(*_: object) -> None:
            ownership.check_key = None
            asyncio.get_running_loop().call_soon(cancel_runners)  # before a runner's first step

        ownership.check_key = cancel_after_this_frame
        sends = [setup.client.send(key="k", payload=x, timeout=20) for x in "abc"]
        assert [reply.payload for reply in await asyncio.gather(*sends)] == [b"a", b"b", b"c"]


async def test_a_stream_may_be_withdrawn_while_its_runner_yields(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    handled, yielding = [], asyncio.Event()

    async def handle(message: parti.Message) -> bytes:
        handled.append(message.payload)
        if message.payload == b"suspends":
            await until(lambda: len(lanes_of_partition[b"k"].queue) == 2)
        elif message.payload == b"slow":
            later_ns = lease_clock_ns() + 2 * WORKER_SLICE_MS * 1_000_000
            monkeypatch.setattr(lanes, "lease_clock_ns", lambda: later_ns)
        return message.payload

    async def yield_until_withdrawn() -> None:
        monkeypatch.undo()
        yielding.set()
        await until(lambda: not lanes_of_partition[b"k"].queue)

    async with serving("fake", handle) as setup:
        await setup.client.send(key="k", payload="first")
        lanes_of_partition = setup.worker._attachment.assignments.by_partition[0].lanes
        monkeypatch.setattr(lanes, "yield_to_loop", yield_until_withdrawn)
        ahead = asyncio.gather(
            *(setup.client.send(key="k", payload=x) for x in ("suspends", "slow"))
        )
        await until(lambda: b"suspends" in handled)
        async with setup.client.stream(key="k", payload="withdrawn"):
            await yielding.wait()
        await ahead
        await until(lambda: not lanes_of_partition)
        assert (await setup.client.send(key="k", payload="last")).payload == b"last"
        assert handled == [b"first", b"suspends", b"slow", b"last"]


async def test_a_handler_runs_in_a_task_that_can_be_inspected() -> None:
    async def handle(_message: parti.Message) -> str:
        return inspect.getcoroutinestate(asyncio.current_task().get_coro())  # as anyio does

    async with serving("fake", handle) as setup:
        assert (await setup.client.send(key="k")).payload == b"CORO_RUNNING"


@pytest.mark.parametrize("times_out", [False, True])
async def test_a_failure_is_logged_with_the_handlers_frame_and_no_foreign_context(
    caplog: pytest.LogCaptureFixture, *, times_out: bool
) -> None:
    async def handle(_message: parti.Message) -> None:
        if times_out:
            with suppress(TimeoutError):
                async with asyncio.timeout(0):
                    await asyncio.Event().wait()
        raise LookupError("as requested")

    async with serving("fake", handle) as setup:
        with pytest.raises(parti.HandlerFailed, match="as requested"):
            await setup.client.send(key="k")
    (error,) = (record.exc_info[1] for record in caplog.records if record.exc_info)
    assert traceback.extract_tb(error.__traceback__)[-1].name == "handle"
    assert error.__context__ is None


@pytest.mark.parametrize("cleanup_fails", [False, True])
async def test_closing_a_generator_in_a_task_group_ends_only_its_stream(
    *, cleanup_fails: bool
) -> None:
    produced = []

    async def child() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            if cleanup_fails:
                raise LookupError

    async def handle(message: parti.Message) -> AsyncIterator[bytes]:
        async with asyncio.TaskGroup() as group:
            while message.payload:
                group.create_task(child())
                produced.append(await asyncio.sleep(0))
                yield WINDOW_FILLER

    async with serving("fake", handle) as setup:
        async with setup.client.stream(key="k", payload="endless"):
            await until(lambda: len(produced) == 2)
        await setup.client.send(key="k", timeout=20)
        assert setup.worker.counts.handler_failures == cleanup_fails
        assert setup.worker.counts.attaches == 1


@pytest.mark.slow_cases
@pytest.mark.parametrize("form", ["generator", "returned"])
async def test_a_plain_generator_keeps_the_thread_of_its_handler(form: str) -> None:
    local, threads = threading.local(), {}

    def rows(name: str, database: sqlite3.Connection) -> Iterator[str]:
        with closing(database):  # SQLite raises in any other thread
            for _ in database.execute("VALUES (1), (2), (3), (4), (5), (6), (7), (8)"):
                yield local.name
            yield "x" * len(WINDOW_FILLER)
            threads[name] = threading.current_thread()
            while True:
                yield local.name

    def returned(message: parti.Message) -> Iterator[str]:
        local.name = message.key.decode()
        return rows(local.name, sqlite3.connect(":memory:"))

    def generator(message: parti.Message) -> Iterator[str]:
        yield from returned(message)

    names = [f"k{number}" for number in range(HANDLER_THREADS + 8)]
    async with serving("fake", {"generator": generator, "returned": returned}[form]) as setup:
        async with AsyncExitStack() as stack:
            # All of them stay open, so stalled generators must not use up the threads.
            streams = [await stack.enter_async_context(setup.client.stream(key=x)) for x in names]
            for name, chunks in zip(names, streams, strict=True):
                assert [await anext(chunks) for _ in range(8)] == [name.encode()] * 8
            await until(lambda: len(threads) == len(names))
            assert len({*threads.values()}) == len(names)
        await until(lambda: sum(x.is_alive() for x in threads.values()) <= HANDLER_THREADS)
        assert setup.worker.counts.handler_failures == 0
    await until(lambda: not any(thread.is_alive() for thread in threads.values()))


async def test_a_message_fails_if_the_system_refuses_its_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async with serving("fake", lambda message: message.payload) as setup:
        await setup.client.locate(key="k")
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            with pytest.raises(parti.HandlerFailed, match="new thread"):
                await setup.client.send(key="k")
        assert (await setup.client.send(key="k", payload="a")).payload == b"a"


async def test_an_async_handler_may_return_a_plain_iterator() -> None:
    async def handle(_message: parti.Message) -> Iterator[str]:
        return (str(threading.get_ident()) for _ in range(20))

    async with serving("fake", handle) as setup:
        chunks, error = await outcome(setup.client.stream(key="k"))
    assert (len(chunks), len({*chunks}), error) == (20, 1, None)
