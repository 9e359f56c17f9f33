"""Generated values come back unchanged after a turn, a sleep and a move, or are refused by name.

`PARTI_ROUND_TRIP_BATCHES=100` tries more seeds. A failure names its seed and its batch.
"""

from __future__ import annotations

import os
from typing import Any

import pytest

import parti
from parti.entities._model.values import copies
from parti.entities.testing import Sandbox
from tests.parti.entities.generated import Generator, described

BATCHES = int(os.environ.get("PARTI_ROUND_TRIP_BATCHES", "4"))
SEEDS_PER_BATCH = 40


class Case:
    """An entity class with one generated field, and a value for it."""

    def __init__(self, seed: int) -> None:
        generator = Generator(seed)
        shape = generator.shape(1 + seed % 3)
        self.seed, self.value, self.unsupported = seed, shape.value(), generator.unsupported
        self.expected, self.seen = described(self.value), []
        hint = shape.hint if shape.hint is Any else shape.hint | None

        async def put(entity):
            entity.field = self.value

        async def observe(entity):
            entity.turns += 1
            self.seen.append(described(entity.field))

        async def echo(entity, value):
            entity.tell(type(entity).told, entity.key, value)
            return value

        async def told(_entity, value):
            self.seen.append(described(value))

        echo.__annotations__ = {"value": hint, "return": hint}
        told.__annotations__ = {"value": hint}
        body = {"__annotations__": {"field": hint, "turns": int}, "field": None, "turns": 0}
        body |= {"put": put, "observe": observe, "echo": echo, "told": told}
        if seed % 2:  # then the object is kept between turns
            body["__init__"] = lambda entity: setattr(entity, "_kept", True)
        self.kind = type(f"Kind{seed}", (parti.Entity,), body)


@pytest.mark.slow_cases
@pytest.mark.parametrize("batch", range(BATCHES))
async def test_a_value_comes_back_unchanged_or_the_turn_names_its_field(batch, monkeypatch):
    if batch % 2:  # treat every state as a large one, of which a decoded copy is kept
        monkeypatch.setattr(copies, "STATE_BYTES_MIN", 0)
    cases = [Case(batch * SEEDS_PER_BATCH + at) for at in range(SEEDS_PER_BATCH)]
    async with Sandbox(*(case.kind for case in cases)) as box:
        for case in cases:
            entity = box.entity(case.kind, "k")
            if case.unsupported:
                with pytest.raises(parti.HandlerFailed, match=rf"Kind{case.seed}\.field"):
                    await entity.put()
                case.expected = described(None)
            else:
                case.seen.append(described(await entity.echo(case.value)))
                await entity.put()
        for step in ("turn", "sleep", "move"):
            if step == "sleep":
                await box.advance()
                await box.advance(301)
                assert box.worker.entity_counts.awake == 0
            elif step == "move":
                await box.move("k")
            for case in cases:
                await box.entity(case.kind, "k").observe()
    for case in cases:
        count = 3 if case.unsupported else 5  # also as a result and as the argument of a tell
        assert case.seen == [case.expected] * count, f"seed {case.seed}, batch {batch}"
