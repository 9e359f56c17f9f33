"""Every error of a reminder or tell is retried, and the method can count and time its attempts."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from datetime import timedelta

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.tells.post import ATTEMPTS, FAULTS, Post


class UnprintableError(Exception):
    def __str__(self):
        raise AttributeError


class Throttled(parti.RetryAfter):
    pass


@pytest.mark.parametrize(
    "error", [OSError(), parti.EntityError(), UnprintableError(), asyncio.CancelledError()]
)
@pytest.mark.parametrize("by", ["tell", "reminder"])
async def test_any_error_is_undone_and_retried_with_a_growing_pause(box, error, by):
    post, FAULTS["x"] = box.entity(Post, "b"), error
    await (post.plan("x") if by == "reminder" else box.entity(Post, "a").send("b", "x"))
    with pytest.raises(RuntimeError, match="still fail"):
        await box.run_for(6)
    assert (ATTEMPTS, await post.read()) == ([("x", 1), ("x", 2), ("x", 3)], [])
    FAULTS.clear()
    await box.run_for(1)
    assert (ATTEMPTS[3:], await post.read()) == ([("x", 4)], ["x"])


async def test_a_turn_that_cancels_its_own_task_fails_like_any_other():
    class Quitter(parti.Entity):
        done: int = 0

        async def start(self) -> int:
            self.remind(Quitter.quit, after=0)
            return self.done

        async def quit(self) -> None:
            if self.attempt == 1:
                asyncio.current_task().cancel()
                await asyncio.sleep(0)
            self.done = self.attempt

    async with Sandbox(Quitter) as box:
        await box.entity(Quitter, "a").start()
        await box.run_for(1)
        assert await box.entity(Quitter, "a").start() == 2


@pytest.mark.parametrize("pause", [parti.RetryAfter(90), Throttled(timedelta(minutes=1.5))])
async def test_retry_after_chooses_the_pause_and_is_no_failure(box, caplog, pause):
    FAULTS["x"] = pause
    await box.entity(Post, "a").send("b", "x", "y")
    await box.run_for(4 * 90 - 1)
    await box.restart()
    assert [("x", number) for number in (1, 2, 3, 4)] == ATTEMPTS
    FAULTS.clear()
    await box.run_for(1)
    assert ATTEMPTS[4:] == [("x", 5), ("y", 1)]
    assert not [x for x in caplog.records if x.levelno >= logging.WARNING]


async def test_retry_after_is_not_logged_inside_an_interceptor(caplog):
    FAULTS["x"] = parti.RetryAfter(5)
    async with Sandbox(Post, interceptors=[lambda _: contextlib.nullcontext()]) as box:
        await box.entity(Post, "a").send("b", "x")
        await box.run_for(5)
    assert len(ATTEMPTS) == 2
    assert not [x for x in caplog.records if x.levelno >= logging.WARNING]


async def test_each_tick_starts_at_the_first_attempt(box):
    FAULTS["x"] = parti.RetryAfter(2)
    await box.entity(Post, "a").plan("x", every=10)
    await box.advance()
    FAULTS.clear()
    await box.run_for(10)
    assert [number for _, number in ATTEMPTS] == [1, 2, 1]
    assert box.worker.entity_counts.due_failures == 0


async def test_in_a_call_the_attempt_is_1_and_retry_after_is_a_failure(box):
    FAULTS["x"] = parti.RetryAfter(1)
    with pytest.raises(parti.HandlerFailed, match="RetryAfter"):
        await box.entity(Post, "a").receive("x")
    assert ATTEMPTS == [("x", 1)]


def test_a_pause_is_clamped():
    delays = (-math.inf, -5, 0, 0.0011, math.inf)
    assert [parti.RetryAfter(x).delay_ms for x in delays] == [1, 1, 1, 2, 365 * 86_400_000]
    with pytest.raises(ValueError, match="NaN"):
        parti.RetryAfter(math.nan)


class Counting:
    async def attempt(self) -> int:
        return 7


async def test_a_class_may_have_its_own_member_called_attempt():
    class WithField(parti.Entity):
        attempt: int = 5

        async def read(self) -> int:
            self.attempt += 2
            return self.attempt

    class WithMixin(parti.Entity, Counting):
        async def read(self) -> int:
            return await self.attempt()

    async with Sandbox(WithField, WithMixin) as box:
        assert [await box.entity(x, "a").read() for x in (WithField, WithMixin)] == [7, 7]
