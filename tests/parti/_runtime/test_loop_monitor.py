"""A blocked event loop is logged with its duration and stack."""

import asyncio
import re
import threading
import time
from collections.abc import Awaitable, Callable

import pytest

from parti import Client, Message, Worker
from parti._runtime.loop_monitor import LoopWatch
from parti.testing import FakeSidecar
from tests.parti.recording import echo


async def test_a_handler_that_blocks_the_loop_is_logged_with_its_stack(
    caplog: pytest.LogCaptureFixture, eventually: Callable[[Callable[[], bool]], Awaitable[None]]
) -> None:
    def shown() -> list[str]:
        return [text for text in caplog.messages if "in a_call_that_blocks" in text]

    def afterwards() -> str:
        return caplog.text.partition("in a_call_that_blocks")[2]

    async def a_call_that_blocks(message: Message) -> None:
        while message.remaining and not shown():
            time.sleep(0.6)  # noqa: ASYNC251  # the mistake under test

    async with (
        FakeSidecar() as sidecar,
        Worker(a_call_that_blocks, sidecar.address, blocked_after=0.2),
        Client(sidecar.address) as client,
    ):
        await sidecar.wait_started()
        await client.send(partition=1)
        await eventually(lambda: "the event loop was blocked for " in afterwards())
    (during,) = shown()
    assert during.startswith("the event loop is blocked, in\n")
    assert __file__ in during


async def test_the_monitor_can_be_switched_off() -> None:
    before = set(threading.enumerate())  # another test's monitor may still be exiting
    async with FakeSidecar() as sidecar:
        async with Worker(echo, sidecar.address, blocked_after=None) as worker:
            await worker.ready(5)
            assert "parti-loop-watch" not in {
                one.name for one in set(threading.enumerate()) - before
            }
        async with Worker(echo, sidecar.address) as worker:
            await worker.ready(5)
            assert "parti-loop-watch" in {one.name for one in set(threading.enumerate()) - before}
    with pytest.raises(ValueError, match="above 0 s, or None"):
        Worker(echo, blocked_after=0)


async def test_the_disconnect_warning_mentions_a_recent_stall(
    caplog: pytest.LogCaptureFixture, eventually: Callable[[Callable[[], bool]], Awaitable[None]]
) -> None:
    async with (
        FakeSidecar() as sidecar,
        Worker(echo, sidecar.address, blocked_after=0.2) as worker,
    ):
        await worker.ready(5)
        sidecar.drop_worker()
        time.sleep(0.5)  # noqa: ASYNC251  # blocks the loop
        await eventually(lambda: "detached" in caplog.text)
        await worker.ready(5)
    detached = next(one.getMessage() for one in caplog.records if "detached" in one.message)
    assert re.search(r"the event loop was blocked for \d+\.\d s", detached)


async def test_a_loop_without_a_stall_adds_nothing_to_the_warning() -> None:
    watch = LoopWatch(30)
    watch.start()
    await asyncio.sleep(0.05)
    assert not watch.explain()
    watch.stop()
