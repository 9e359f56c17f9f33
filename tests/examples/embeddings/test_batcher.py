"""The batcher of the embeddings example: its batches, its failures and its limit."""

from __future__ import annotations

import asyncio
import random
import threading
from types import SimpleNamespace

import pytest

from examples.embeddings.batcher import Batcher, BusyError
from tests.support.seeds import chosen_seeds
from tests.support.waiting import DEADLINE_S, until


class Doubler:
    """A model that rejects negative numbers, and that runs only while `gate` is set."""

    def __init__(self):
        self.batches, self.gate = [], threading.Event()

    def __call__(self, numbers):
        self.batches.append(numbers)
        assert self.gate.wait(DEADLINE_S)
        if min(numbers) < 0:
            raise ValueError(min(numbers))
        return [2 * number for number in numbers]


async def test_calls_that_arrive_during_a_run_form_batches_up_to_the_limit_of_the_queue():
    batcher = Batcher(model := Doubler(), batch_max=3, waiting_max=4)
    calls = [asyncio.create_task(batcher.submit(0))]
    await until(lambda: model.batches)
    calls += [asyncio.create_task(batcher.submit(number)) for number in range(1, 6)]
    with pytest.raises(BusyError, match="4 calls"):
        await calls.pop()
    model.gate.set()
    assert await asyncio.gather(*calls) == [0, 2, 4, 6, 8]
    assert await batcher.submit(6) == 12
    assert model.batches == [[0], [1, 2, 3], [4], [6]]


async def test_new_calls_are_rejected_while_the_oldest_has_waited_too_long(monkeypatch):
    now_s, batcher = 0, Batcher(model := Doubler(), delay_max=5)
    monkeypatch.setattr(
        "examples.embeddings.batcher.time", SimpleNamespace(monotonic=lambda: now_s)
    )
    calls = [asyncio.create_task(batcher.submit(0))]
    await until(lambda: model.batches)
    for now_s in (10, 15, 16):
        calls.append(asyncio.create_task(batcher.submit(now_s)))
        await asyncio.sleep(0)
    model.gate.set()
    with pytest.raises(BusyError, match="2 calls"):
        await calls.pop()
    assert await asyncio.gather(*calls) == [0, 20, 30]
    assert await batcher.submit(1) == 2


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(5, new=200))
async def test_bad_and_cancelled_calls_affect_no_other_call(seed):
    chance, batcher = random.Random(seed), Batcher(model := Doubler(), batch_max=4)
    numbers = chance.sample(range(-10, 40), 30)
    calls = {number: asyncio.create_task(batcher.submit(number)) for number in numbers}
    await until(lambda: model.batches)
    cancelled = {numbers[0], *chance.sample(numbers, 8)}
    for number in cancelled:
        calls.pop(number).cancel()
    model.gate.set()
    results = await asyncio.gather(*calls.values(), return_exceptions=True)
    assert [*map(repr, results)] == [repr(ValueError(x) if x < 0 else 2 * x) for x in calls]
    assert not cancelled & {number for batch in model.batches[1:] for number in batch}


async def test_a_missing_result_gives_no_call_the_result_of_another():
    batcher = Batcher(lambda items: [item for item in items if item])
    first, second = await asyncio.gather(*map(batcher.submit, ("", "b")), return_exceptions=True)
    assert (type(first), second) == (ValueError, "b")
