"""`Sandbox.run_for` runs each reminder and tell at its own time."""

from __future__ import annotations

import math
import random
from datetime import UTC, datetime, timedelta

import pytest

import parti
from parti.entities import testing
from parti.entities.testing import Sandbox

START = datetime(2030, 1, 1, tzinfo=UTC)
KEYS = "abc"


class Script(parti.Entity):
    runs: list[tuple[float, str, int]] = []

    async def run(self, name: str, steps: list, fails_until_s: int = 0) -> None:
        at_s = (self.now - START).total_seconds()
        if at_s < fails_until_s:
            raise ConnectionError("the bank is down")
        self.runs.append((at_s, name, self.missed_ticks))
        for number, (how, value, *rest) in enumerate(steps):
            inner = f"{name}.{number}"
            if how == "tell":
                self.tell(Script.run, value, inner, *rest)
            else:
                self.remind(Script.run, inner, *rest, name=f"{inner} {at_s}", **{how: value})

    async def read(self) -> list[tuple[float, str, int]]:
        return sorted(self.runs)

    async def forever(self, after: float) -> None:
        self.remind(Script.forever, after, after=after)

    async def pause(self, *, later: bool) -> None:
        if not later:
            raise parti.RetryAfter(100)
        self.tell(Script.pause, self.key, later=False)


def program(rng, depth):
    steps = [("every", rng.randint(3, 9), [])] if depth == 3 else []
    for _ in range(rng.randint(1, 2) if depth else 0):
        how = rng.choice([("tell", rng.choice(KEYS)), ("after", rng.randint(0, 7))])
        steps.append((*how, program(rng, depth - 1), rng.choice((0, 0, 3))))
    return steps


@pytest.fixture
async def box(store):
    async with Sandbox(Script, now=START, store=store) as sandbox:
        yield sandbox


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(12))
async def test_it_gives_the_states_of_many_small_steps(seed):
    async def states(pass_time, spans):
        async with Sandbox(Script, now=START) as box:
            await box.entity(Script, "a").run("", steps)
            for span in spans:
                await pass_time(box, span)
            return [await box.entity(Script, key).read() for key in KEYS]

    rng = random.Random(seed)
    steps, spans = program(rng, 4), [rng.randint(8, 12), rng.randint(0, 8)]
    expected = await states(Sandbox.advance, [0] + [1] * sum(spans))
    assert sum(map(len, expected)) > 1
    assert await states(Sandbox.run_for, spans) == expected


@pytest.mark.parametrize(
    "url", ["", pytest.param("postgres", marks=pytest.mark.external)], indirect=True
)
async def test_it_includes_its_last_millisecond_and_no_later_one(box):
    script = box.entity(Script, "a")
    await script.run("", [("after", 86_400, [("after", 0.001, [("after", 0.001, [])])])])
    await box.run_for(timedelta(days=1, milliseconds=1))
    assert [at_s for at_s, *_ in await script.read()] == [0, 86_400, 86_400.001]


@pytest.mark.slow
async def test_only_work_that_still_fails_at_the_end_raises(box):
    await box.entity(Script, "a").run("", [("tell", "b", [], 10)])
    await box.entity(Script, "c").pause(later=True)
    for span in (0, 5):
        with pytest.raises(RuntimeError, match=r"Script.run of 'b' \(ConnectionError: the bank"):
            await box.run_for(span)
    await box.run_for(60)
    assert await box.entity(Script, "b").read() == [(15, ".0", 0)]


@pytest.mark.parametrize(("after", "limit_s", "why"), [(0, 0.05, "endless"), (0.001, 30, "5 due")])
async def test_an_endless_chain_raises(box, monkeypatch, after, limit_s, why):
    monkeypatch.setattr(testing, "_STEPS_MAX", 5)
    await box.entity(Script, "a").forever(after)
    with pytest.raises(RuntimeError, match=f"{why}.*Script.forever of 'a'"):
        await box.run_for(60, timeout=limit_s)


@pytest.mark.parametrize(
    ("span", "options", "word"),
    [(-1, {}, "-1"), (math.inf, {}, "inf"), (1, {"clock": int}, "clock")],
)
async def test_a_time_that_cannot_pass_is_refused(span, options, word):
    with pytest.raises(ValueError, match=word):
        await Sandbox(Script, **options).run_for(span)
