"""A reminder without a name replaces none with other arguments, and no reminder runs early."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.support.seeds import chosen_seeds

HOUR_S = 3_600
STEPS = ("a", "b", "a", "b", "named a", "named b", "cancel", "erase")


class Article(parti.Entity):
    turns: int = 0
    expired: list[str] = []

    async def change(self, steps: list[str]) -> None:
        for step in steps:
            if step == "cancel":
                self.cancel_reminder(Article.expire)
            elif step == "erase":
                self.erase_entity()
            else:
                name = "expire" if step.startswith("named") else None
                self.remind(Article.expire, {step[-1], "x", "y"}, after=HOUR_S, name=name)
        self.turns += 1

    async def expire(self, orders: set[str]) -> None:
        self.expired.append(min(orders))

    async def count(self, number: int) -> None:
        self.turns = number
        self.remind(Article.count, number + 1, after=HOUR_S)

    async def plan(self, span: timedelta, *, is_moment: bool) -> None:
        when = {"at": self.now + span} if is_moment else {"after": span}
        self.remind(Article.check, self.now + span, **when)

    async def check(self, moment: datetime) -> None:
        self.turns += timedelta(0) <= self.now - moment < timedelta(milliseconds=1)

    @parti.shared
    async def read(self) -> tuple[int, list[str]]:
        return self.turns, self.expired


def modelled(steps, waiting, turns, expired):
    """Return the waiting order and the fields after a turn, or None if it fails."""
    is_lost = False
    for step in steps:
        if step == "erase":
            waiting, turns, expired, is_lost = None, 0, [], False
        else:
            is_lost |= step in ("a", "b") and waiting not in (None, step)
            waiting = None if step == "cancel" else step[-1]
    return None if is_lost else (waiting, turns + 1, expired)


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=30))
async def test_a_turn_fails_exactly_if_it_would_lose_a_reminder(seed, store):
    rng, state = random.Random(seed), (None, 0, [])
    async with Sandbox(Article, store=store) as box:
        lamp = box.entity(Article, "lamp")
        for _ in range(60):
            steps = rng.choices(STEPS, k=rng.choice((1, 1, 2, 3)))
            if after := modelled(steps, *state):
                await lamp.change(steps)
            else:
                with pytest.raises(parti.HandlerFailed, match=r"Article\.expire.*its own name"):
                    await lamp.change(steps)
            waiting, turns, expired = state = after or state
            if (chance := rng.random()) < 0.1:
                await box.move("lamp")
            elif chance < 0.2:
                await box.advance(HOUR_S)
                state = None, turns, [*expired, *filter(None, [waiting])]
            assert await lamp.read() == state[1:], f"PARTI_SEED={seed}"


async def test_a_reminder_may_set_itself_again_with_other_arguments():
    async with Sandbox(Article) as box:
        await box.entity(Article, "lamp").count(0)
        await box.run_for(3 * HOUR_S)
        assert await box.entity(Article, "lamp").read() == (3, [])


@pytest.mark.slow_cases
@pytest.mark.parametrize("is_moment", [False, True])
async def test_a_reminder_runs_in_the_first_millisecond_that_is_not_early(is_moment):
    async with Sandbox(Article, now=datetime(2030, 1, 1, tzinfo=UTC)) as box:
        lamp = box.entity(Article, "lamp")
        for count, microseconds in enumerate((1, 499, 500, 1_000, 1_100_000), 1):
            await lamp.plan(timedelta(microseconds=microseconds), is_moment=is_moment)
            await box.run_for(2)
            assert await lamp.read() == (count, [])
