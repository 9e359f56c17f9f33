"""What only Python's interceptors can meet. `tests/sdks/interceptors` has the common rules."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import dataclasses
import gc
import logging
import weakref

import pytest

import parti
from parti.entities.testing import Sandbox

USER = contextvars.ContextVar("user", default="")


@dataclasses.dataclass(frozen=True)
class FrozenError(parti.EntityError):
    n: int


class Box(parti.Entity):
    n: int = 0

    async def add(self, then: str = "") -> int:
        self.n += 1
        if then == "fail":
            raise ValueError(self.key)
        if then == "no":
            raise parti.EntityError("No")
        if then == "frozen":
            raise FrozenError(1)
        if then == "hang":
            await asyncio.Event().wait()
        if then == "task":
            self._task = asyncio.create_task(self._add_ten())
        if then == "tell":
            self.tell(Box.add, "told", "hang")
        return self.n

    async def _add_ten(self) -> None:
        self.n += 10

    @parti.shared
    async def get(self) -> int:
        return self.n


@contextlib.asynccontextmanager
async def bind_user(call: parti.Invocation):
    token = USER.set(call.key)
    try:
        yield
    finally:
        USER.reset(token)  # raises in another context


class Lingering:
    """An interceptor that waits after `Box.add` until the test lets it end."""

    def __init__(self) -> None:
        self.reached, self.open = asyncio.Event(), asyncio.Event()

    @contextlib.asynccontextmanager
    async def __call__(self, call: parti.Invocation):
        try:
            yield
        finally:
            if call.method == "add":
                self.reached.set()
                await self.open.wait()


def errors(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


async def test_a_failure_is_logged_once_and_inside_the_interceptors(caplog):
    users = []
    caplog.handler.addFilter(note := lambda _: users.append(USER.get()) or True)
    try:
        async with Sandbox(Box, interceptors=[bind_user, bind_user]) as box:
            with pytest.raises(parti.HandlerFailed):
                await box.entity(Box, "ann").add("fail")
            assert box.worker.entity_counts.call_failures == 1
    finally:
        caplog.handler.removeFilter(note)
    assert [record.exc_info[0] for record in errors(caplog)] == [ValueError]
    assert users[caplog.records.index(errors(caplog)[0])] == "ann"


async def test_an_error_that_is_a_frozen_dataclass_passes_without_a_line(caplog):
    async with Sandbox(Box, interceptors=[bind_user, bind_user]) as box:
        try:
            await box.entity(Box, "a").add("frozen")
        except FrozenError as error:
            found = error.n
    assert (found, errors(caplog)) == (1, [])


@pytest.mark.parametrize("then", ["", "fail", "no"])
@pytest.mark.parametrize("own", [None, KeyError, parti.EntityError])
async def test_a_run_leaves_no_reference_cycle(then, own, monkeypatch):
    managers = []

    @contextlib.asynccontextmanager
    async def raising():
        yield
        if own:
            raise own

    def interceptor(_call):
        managers.append(weakref.ref(manager := raising()))
        return manager

    monkeypatch.setattr(logging.Logger, "handle", lambda *_: None)  # pytest would keep the error
    async with Sandbox(Box, interceptors=[bind_user, interceptor]) as box:
        gc.disable()
        try:
            with contextlib.suppress(parti.HandlerFailed, parti.EntityError):
                await box.entity(Box, "a").add(then)
            assert managers[0]() is None
        finally:
            gc.enable()


async def test_what_a_task_writes_before_the_interceptors_end_is_saved_with_the_turn():
    lingering = Lingering()
    async with Sandbox(Box, interceptors=[lingering]) as box:
        call = asyncio.ensure_future(box.entity(Box, "a").add("task"))
        await lingering.reached.wait()
        assert await box.entity(Box, "a").get() == 0
        lingering.open.set()
        await call
        await box.restart()
        assert await box.entity(Box, "a").get() == 11


@pytest.mark.parametrize("then", ["", "no"])
async def test_a_turn_can_be_cancelled_until_its_interceptors_end(then):
    lingering = Lingering()
    async with Sandbox(Box, interceptors=[lingering]) as box:
        call = asyncio.ensure_future(box.entity(Box, "a", call_id="c").add(then))
        await lingering.reached.wait()
        assert await box.client.cancel(Box.add, "a", "c")
        with pytest.raises(parti.entities.Cancelled):
            await call
        assert await box.entity(Box, "a").get() == 0


@pytest.mark.parametrize("where", ["entering", "leaving"])
async def test_an_interceptor_that_hangs_fails_the_turn_and_frees_the_entity(where):
    @contextlib.asynccontextmanager
    async def hanging(call):
        if (call.method, where) == ("add", "entering"):
            await asyncio.Event().wait()
        yield
        if call.method == "add":
            await asyncio.Event().wait()

    async with Sandbox(Box, interceptors=[hanging], turn_timeout=0.01) as box:
        for _ in range(2):
            with pytest.raises(parti.HandlerFailed, match=r"interceptor of Box\.add ran longer"):
                await box.entity(Box, "a").add()
        assert await box.entity(Box, "a").get() == 0


async def test_an_interceptors_own_timeout_fails_a_call_and_postpones_a_tell():
    @contextlib.asynccontextmanager
    async def impatient(_call):
        async with asyncio.timeout(0.01):
            yield

    async with Sandbox(Box, interceptors=[impatient]) as box:
        with pytest.raises(parti.HandlerFailed, match="TimeoutError"):
            await box.entity(Box, "a").add("hang")
        await box.entity(Box, "a").add("tell")
        await box.advance()
        assert box.worker.entity_counts.due_failures == 1


@pytest.mark.parametrize("wrong", ["sentry", bind_user(None)])
def test_what_is_no_function_is_rejected_at_the_start(wrong):
    with pytest.raises(TypeError, match="must be a function"):
        parti.EntityWorker(Box, store="sqlite://", interceptors=[wrong])


async def undecorated(_call):
    yield


@pytest.mark.parametrize("wrong", [undecorated, lambda _: contextlib.suppress(KeyError)])
async def test_an_interceptor_without_an_async_context_manager_names_the_remedy(wrong):
    async with Sandbox(Box, interceptors=[wrong]) as box:
        with pytest.raises(parti.HandlerFailed, match="asynccontextmanager"):
            await box.entity(Box, "a").add()
