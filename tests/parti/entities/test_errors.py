"""Errors as applications declare them, and time limits after a failed task group."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log


@dataclass(frozen=True)
class TooHeavyError(parti.EntityError):
    grams: int


class Parcel(parti.Entity):
    class LostError(parti.EntityError):
        pass

    async def find(self) -> None:
        raise self.LostError

    async def weigh(self) -> None:
        raise TooHeavyError(grams=3)

    async def plan(self) -> None:
        self.tell(Parcel.find, "a")
        self.tell(Letter.find, "a")


class Letter(Parcel):
    class LostError(parti.EntityError):
        pass


async def _fail_in_a_group() -> None:
    """Fail inside a TaskGroup, which cancels the task that waits for it."""

    async def fail() -> None:
        raise ConnectionError

    with contextlib.suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())


class Grouped(Log):
    async def hang(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        task.cancel()  # imitates a TaskGroup; a real one could swallow the timeout
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        await asyncio.Event().wait()

    @parti.shared
    async def ask(self) -> int:
        await _fail_in_a_group()
        return await self.chain(["a"], "g")


async def test_an_error_may_be_a_frozen_dataclass() -> None:
    async with Sandbox(Parcel) as box:
        with pytest.raises(TooHeavyError) as raised:
            await box.entity(Parcel, "a").weigh()
    assert raised.value.grams == 3


async def test_each_kind_raises_its_own_error_of_a_common_name() -> None:
    async with Sandbox(Parcel, Letter) as box:
        for kind in (Parcel, Letter):
            with pytest.raises(kind.LostError):
                await box.entity(kind, "a").find()


async def test_a_failing_tell_does_not_hide_that_of_another_method(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_EVERY_S", 3600)
    async with Sandbox(Parcel, Letter) as box:
        for _ in range(2):
            await box.entity(Parcel, "a").plan()
            await box.advance()
    assert [caplog.text.count(f"{kind}.find of 'a'") for kind in ("Parcel", "Letter")] == [1, 1]


async def test_a_turn_times_out_after_a_failed_task_group() -> None:
    async with Sandbox(Grouped, turn_timeout=0.01, drain_timeout=5) as box:
        with pytest.raises(parti.HandlerFailed, match="ran longer"):
            await box.entity(Grouped, "a").hang()


async def test_a_move_ends_a_shared_call_after_a_failed_task_group(box: Sandbox) -> None:
    await box.restart(Grouped, Log)
    call = asyncio.ensure_future(box.entity(Grouped, "a").ask())
    await GATES["g"].reached.wait()
    async with asyncio.timeout(30):
        await box.move("a")
    GATES["g"].open.set()
    assert await call == 0
