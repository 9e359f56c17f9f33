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


async def _swallow_a_cancellation() -> None:
    """Leave the task marked as cancelling, as a library with a timeout of its own may."""
    asyncio.current_task().cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.sleep(0)


class Swallowing(Log):
    async def hang(self) -> None:
        await _swallow_a_cancellation()
        await asyncio.Event().wait()

    @parti.shared
    async def ask(self) -> int:
        await _swallow_a_cancellation()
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


async def test_a_turn_times_out_after_a_swallowed_cancellation() -> None:
    async with Sandbox(Swallowing, turn_timeout=0.01, drain_timeout=5) as box:
        with pytest.raises(parti.HandlerFailed, match="ran longer"):
            await box.entity(Swallowing, "a").hang()


async def test_a_move_ends_a_shared_call_after_a_swallowed_cancellation(box: Sandbox) -> None:
    await box.restart(Swallowing, Log)
    call = asyncio.ensure_future(box.entity(Swallowing, "a").ask())
    await GATES["g"].reached.wait()
    async with asyncio.timeout(30):
        await box.move("a")
    GATES["g"].open.set()
    assert await call == 0
