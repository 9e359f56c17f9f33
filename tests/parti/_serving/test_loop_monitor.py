"""A blocked event loop is named: how long, and in what."""

from __future__ import annotations

import asyncio
import re
import threading
import time
from collections.abc import Awaitable, Callable

import pytest

from parti import Client, Message, Worker
from parti._serving.loop_monitor import LoopWatch
from parti.testing import FakeSidecar
from tests.parti.stories import echo


async def test_a_handler_that_blocks_the_loop_is_shown(
    caplog: pytest.LogCaptureFixture, eventually: Callable[[Callable[[], bool]], Awaitable[None]]
) -> None:
    def shown() -> list[str]:
        return [text for text in caplog.messages if "in a_call_that_blocks" in text]

    def afterwards() -> str:
        return caplog.text.partition("in a_call_that_blocks")[2]

    async def a_call_that_blocks(message: Message) -> None:
        while message.remaining and not shown():
            time.sleep(0.6)  # noqa: ASYNC251 - what people do by mistake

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


async def test_the_watch_can_be_switched_off() -> None:
    before = set(threading.enumerate())  # the watch of another test may still be ending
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


async def test_a_lost_sidecar_is_explained_by_the_loop_that_stood_still(
    caplog: pytest.LogCaptureFixture, eventually: Callable[[Callable[[], bool]], Awaitable[None]]
) -> None:
    async with (
        FakeSidecar() as sidecar,
        Worker(echo, sidecar.address, blocked_after=0.2) as worker,
    ):
        await worker.ready(5)
        sidecar.drop_worker()
        time.sleep(0.5)  # noqa: ASYNC251 - the loop stands still meanwhile
        await eventually(lambda: "detached" in caplog.text)
        await worker.ready(5)
    detached = next(one.getMessage() for one in caplog.records if "detached" in one.message)
    assert re.search(r"the event loop was blocked for \d+\.\d s", detached)


async def test_nothing_is_explained_by_a_loop_that_ran() -> None:
    watch = LoopWatch(30)
    watch.start()
    await asyncio.sleep(0.05)
    assert not watch.explain()
    watch.stop()
