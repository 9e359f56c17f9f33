"""A task that several entities need survives with a context of its own, or its end is logged.

What an entity leaves in the event loop does not keep it in memory.
"""

from __future__ import annotations

import asyncio
import contextvars
import weakref

import pytest

import parti
from parti.entities._model.values.codec import warn_once
from parti.entities.testing import Sandbox
from tests.support.waiting import until

TASKS: list[asyncio.Task] = []


async def run_batches() -> None:
    await asyncio.Event().wait()


class Starter(parti.Entity):
    count: int = 0

    async def start(self, how: str) -> None:
        context = contextvars.Context() if how == "own context" else None
        TASKS.append(task := asyncio.create_task(run_batches(), context=context))
        if how == "attribute":
            self._task = task
        elif how == "container":
            self._tasks = {"all": [task]}

    async def fail(self) -> None:
        self.count += 1
        raise parti.EntityError

    async def erase(self) -> None:
        self.erase_entity()


async def end(box, key, cause):
    if cause == "idle":
        await box.advance(301)
    elif cause == "move":
        await box.move(key)
    elif cause == "erasure":
        await box.entity(Starter, key).erase()
    else:
        with pytest.raises(parti.EntityError):
            await box.entity(Starter, key).fail()


@pytest.fixture
async def box():
    TASKS.clear()
    warn_once.cache_clear()
    async with Sandbox(Starter) as sandbox:
        yield sandbox


@pytest.mark.slow_cases
@pytest.mark.parametrize("cause", ["idle", "move", "erasure", "failed turn"])
@pytest.mark.parametrize(("how", "lines"), [("global", 1), ("attribute", 0), ("container", 0)])
async def test_a_cancelled_task_is_named_once_unless_an_attribute_held_it(
    box, caplog, cause, how, lines
):
    for key in "ab":
        await box.entity(Starter, key).start(how)
        await end(box, key, cause)
        await until(TASKS[-1].cancelled)
    named = [line for line in caplog.messages if "run_batches" in line]
    assert len(named) == lines
    assert all("contextvars.Context()" in line for line in named)


async def test_a_task_with_its_own_context_outlives_the_entity(box, caplog):
    await box.entity(Starter, "a").start("own context")
    await box.entity(Starter, "a").start("attribute")
    await end(box, "a", "idle")
    await until(TASKS[1].cancelled)
    assert TASKS[0].cancel()
    assert "run_batches" not in caplog.text


async def outlast_cancellation() -> None:
    try:
        await run_batches()
    except asyncio.CancelledError:
        await run_batches()


class Lingering(Starter):
    async def linger(self) -> None:
        self._task = asyncio.create_task(outlast_cancellation())
        TASKS.append(self._task)


async def test_a_held_task_that_is_still_cleaning_up_at_the_eviction_is_not_named(caplog):
    warn_once.cache_clear()
    async with Sandbox(Lingering) as box:
        await box.entity(Lingering, "a").linger()
        with pytest.raises(parti.EntityError):
            await box.entity(Lingering, "a").fail()
        await box.advance(301)
        await until(TASKS[-1].cancelled)
    assert "outlast_cancellation" not in caplog.text


class Weights:
    pass


ALIVE: weakref.WeakSet[Weights] = weakref.WeakSet()
TIMERS: list[asyncio.TimerHandle] = []


class Heavy(parti.Entity):
    def __init__(self) -> None:
        self._weights = Weights()
        ALIVE.add(self._weights)

    async def turn(self) -> None:
        TIMERS.append(asyncio.get_running_loop().call_later(3600, int))

    @parti.shared
    async def read(self) -> None:
        TIMERS.append(asyncio.get_running_loop().call_later(3600, int))


@pytest.mark.parametrize("method", ["turn", "read"])
async def test_the_context_of_a_timer_does_not_keep_an_evicted_entity(method):
    ALIVE.clear()
    async with Sandbox(Heavy, awake_max=2) as box:
        for key in "abcdef":
            await getattr(box.entity(Heavy, key), method)()
        await until(lambda: len(ALIVE) == 2)


class Deferring(parti.Entity):
    async def prepare(self) -> None:
        CONTEXTS.append(contextvars.copy_context())


class Slotted(parti.Entity):
    __slots__ = ()

    async def prepare(self) -> None:
        CONTEXTS.append(contextvars.copy_context())


CONTEXTS: list[contextvars.Context] = []


@pytest.mark.parametrize("kind", [Deferring, Slotted])
async def test_a_task_that_a_callback_starts_after_the_turn_still_ends_with_the_entity(kind):
    async with Sandbox(kind) as box:
        await box.entity(kind, "a").prepare()
        task = CONTEXTS.pop().run(asyncio.create_task, run_batches())
        await box.advance(301)
        await until(task.cancelled)
