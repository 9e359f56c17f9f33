"""A group of only expected errors counts as its first, and any other group as a failure."""

import asyncio
import contextlib
import dataclasses
import gc
import logging
import weakref
from collections.abc import AsyncIterator

import pytest

import parti
from parti.entities.testing import Sandbox

RAISED: list[weakref.ref] = []


@dataclasses.dataclass(frozen=True, eq=False)
class SoldOutError(parti.EntityError):
    name: str


class BugError(Exception):
    pass


async def fail(name):
    if " " in name:
        await in_group(name.split())
    raise {"bug": BugError(), "later": parti.RetryAfter(40)}.get(name) or noted(SoldOutError(name))


def noted(error):
    RAISED.append(weakref.ref(error))
    return error


async def in_group(names):
    async with asyncio.TaskGroup() as group:
        for name in names:
            group.create_task(fail(name))


class Cart(parti.Entity):
    attempts: int = 0

    async def turn(self, names: list[str]) -> None:
        self.attempts += 1
        await in_group(names)

    async def stream(self, names: list[str]) -> AsyncIterator[None]:
        await in_group(names)
        yield

    @parti.shared
    async def look(self, names: list[str]) -> int:
        await in_group(names)
        return self.attempts

    @parti.shared
    async def follow(self, names: list[str]) -> AsyncIterator[None]:
        await in_group(names)
        yield

    async def start(self) -> None:
        self.tell(Cart.told, self.key)

    async def told(self) -> None:
        self.attempts = self.attempt
        await in_group(["later", "apple"] * (self.attempt == 1))


@contextlib.asynccontextmanager
async def grouping(call):
    await in_group(call.headers.get("before", "").split())
    async with asyncio.TaskGroup():
        yield


async def outcome(entity, method, names):
    call = getattr(entity, method)(names)
    try:
        await (anext(call) if method in ("stream", "follow") else call)
    except SoldOutError as error:
        return error.name
    except parti.HandlerFailed:
        return "failed"
    return "ok"


def errors(caplog):
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.slow_cases
@pytest.mark.parametrize("interceptors", [[], [grouping]])
@pytest.mark.parametrize("method", ["turn", "stream", "look", "follow"])
async def test_only_a_group_with_another_error_is_a_failure(method, interceptors, caplog):
    async with Sandbox(Cart, interceptors=interceptors) as box:
        cart = box.entity(Cart, "a")
        for names in (["apple"], ["apple", "pear"], ["apple pear"]):
            assert await outcome(cart, method, names) == "apple"
        assert (await cart.look([]), errors(caplog)) == (0, [])
        assert await outcome(cart, method, ["apple", "bug"]) == "failed"
        assert errors(caplog)


async def test_an_interceptor_may_raise_such_a_group():
    async with Sandbox(Cart, interceptors=[grouping]) as box:
        cart = box.entity(Cart, "a", headers={"before": "apple pear"})
        assert await outcome(cart, "turn", []) == "apple"


async def test_a_tell_can_choose_its_pause_in_a_group(caplog):
    async with Sandbox(Cart) as box:
        await box.entity(Cart, "a").start()
        for span, attempts in ((0, 0), (39, 0), (1, 2)):
            await box.advance(span)
            assert await box.entity(Cart, "a").look([]) == attempts
        assert (box.worker.entity_counts.due_failures, errors(caplog)) == (0, [])


@pytest.mark.parametrize("method", ["turn", "look"])
async def test_a_group_leaves_no_reference_cycle(method):
    RAISED.clear()
    async with Sandbox(Cart) as box:
        gc.disable()
        try:
            await outcome(box.entity(Cart, "a"), method, ["apple"])
            await box.entity(Cart, "a").turn([])
            assert [error() for error in RAISED] == [None]
        finally:
            gc.enable()
