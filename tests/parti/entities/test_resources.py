"""Entities reach what their worker's lifespan yields through `parti.Resources`."""

import asyncio
import itertools
from contextlib import asynccontextmanager, nullcontext

import pytest

import parti
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox


class Visitor(parti.Entity):
    pool = parti.Resources[str]()
    seen: list[str] = []

    def __init__(self) -> None:
        self._first = self.pool

    async def visit(self) -> list[str]:
        self.remind(Visitor.note, after=1)
        return [self._first, self.pool]

    async def note(self) -> None:
        self.seen.append(self.pool)

    @parti.shared
    async def look(self) -> list[str]:
        return [*self.seen, self.pool]


async def test_each_start_of_a_sandbox_enters_the_lifespan_for_all_kinds_of_calls():
    numbers, left = itertools.count(1), []

    @asynccontextmanager
    async def lifespan():
        yield (name := f"pool {next(numbers)}")
        left.append(name)

    async with Sandbox(Visitor, lifespan=lifespan) as sandbox:
        visitor = sandbox.entity(Visitor, "a")
        assert await visitor.visit() == ["pool 1", "pool 1"]
        await sandbox.run_for(1)
        await sandbox.restart()
        assert await visitor.look() == ["pool 1", "pool 2"]
    assert left == ["pool 1", "pool 2"]


async def test_two_sandboxes_of_one_class_have_their_own_fakes():
    async with (
        Sandbox(Visitor, lifespan=nullcontext("one")) as one,
        Sandbox(Visitor, lifespan=nullcontext("two")) as two,
    ):
        assert [await x.entity(Visitor, "a").look() for x in (one, two)] == [["one"], ["two"]]


async def test_a_running_reminder_ends_before_the_lifespan():
    story, started = [], asyncio.Event()

    class Sleeper(parti.Entity):
        story = parti.Resources[list[str]]()

        async def plan(self) -> None:
            self.tell(Sleeper.sleep, self.key)

        async def sleep(self) -> None:
            started.set()
            try:
                await asyncio.Future()
            finally:
                self.story.append("cancelled")

    @asynccontextmanager
    async def lifespan():
        yield story
        story.append("left")

    async with Sandbox(Sleeper, lifespan=lifespan, drain_timeout=0.01) as sandbox:
        await sandbox.entity(Sleeper, "a").plan()
        await started.wait()
    assert story == ["cancelled", "left"]


async def test_a_failed_entry_is_raised_by_the_sandbox_and_closes_the_store():
    closed = []

    class Store(MemoryStore):
        async def close(self):
            closed.append(True)
            await super().close()

    with pytest.raises(ZeroDivisionError):
        async with Sandbox(Visitor, store=Store(), lifespan=lambda: 1 / 0):
            pass
    assert closed


def test_a_worker_without_a_lifespan_refuses_a_class_that_needs_one():
    with pytest.raises(TypeError, match=r"Visitor\.pool.*lifespan="):
        parti.EntityWorker(Visitor, store=MemoryStore())


def test_an_annotation_is_refused_with_the_right_form():
    class Bare(parti.Entity):
        pool: parti.Resources[str]

    class Assigned(parti.Entity):
        pool: str = parti.Resources()

    for cls in (Bare, Assigned):
        with pytest.raises(TypeError, match=r"`pool = parti\.Resources"):
            parti.EntityWorker(cls, store=MemoryStore(), lifespan=nullcontext())


def test_two_attributes_are_refused_because_they_would_be_one_object():
    with pytest.raises(TypeError, match="pool and api of Both"):

        class Both(parti.Entity):
            pool = parti.Resources[str]()
            api = parti.Resources[int]()
