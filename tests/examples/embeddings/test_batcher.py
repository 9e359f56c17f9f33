"""The batcher of the embeddings example: its batches, its failures and its limit."""

import asyncio
import concurrent.futures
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


async def test_a_call_that_has_waited_twice_the_delay_is_rejected_and_not_computed(monkeypatch):
    now_s, batcher = 0, Batcher(model := Doubler(), delay_max=5)
    monkeypatch.setattr(
        "examples.embeddings.batcher.time", SimpleNamespace(monotonic=lambda: now_s)
    )
    running = asyncio.create_task(batcher.submit(0))
    await until(lambda: model.batches)
    calls = []
    for now_s in (1, 2, 3):
        calls.append(asyncio.create_task(batcher.submit(now_s)))
        await asyncio.sleep(0)
    cancelled, late, in_time = calls
    cancelled.cancel()
    now_s = 13
    model.gate.set()
    async with asyncio.timeout(DEADLINE_S):
        with pytest.raises(BusyError, match=r"11\.0 s"):
            await late
        assert (await running, await in_time) == (0, 6)
    assert model.batches == [[0], [3]]


async def test_a_bad_item_does_not_make_the_others_of_its_batch_too_late(monkeypatch):
    batcher = Batcher(model := Doubler(), delay_max=2)
    clock = SimpleNamespace(monotonic=lambda: len(model.batches))  # each run takes a second
    monkeypatch.setattr("examples.embeddings.batcher.time", clock)
    model.gate.set()
    calls = asyncio.gather(*map(batcher.submit, range(-1, 15)), return_exceptions=True)
    bad, *good = await calls
    assert (type(bad), good) == (ValueError, list(range(0, 30, 2)))


class Panic(BaseException):
    """Like PyO3's `PanicException`, this is no `Exception`."""


@pytest.mark.parametrize(
    "kind",
    [
        Panic,
        SystemExit,
        KeyboardInterrupt,
        GeneratorExit,
        StopIteration,
        asyncio.CancelledError,
        concurrent.futures.CancelledError,
    ],
)
@pytest.mark.parametrize("is_lazy", [False, True])
async def test_an_error_that_asyncio_treats_specially_fails_only_its_own_call(kind, is_lazy):
    def upper(text):
        if text == "bad":
            raise kind
        return text.upper()

    def predict(texts):
        return (upper(text) for text in texts) if is_lazy else [upper(text) for text in texts]

    batcher = Batcher(predict)
    async with asyncio.timeout(DEADLINE_S):
        calls = map(batcher.submit, ("a", "bad", "b"))
        first, error, last = await asyncio.gather(*calls, return_exceptions=True)
        assert (first, last, await batcher.submit("c")) == ("A", "B", "C")
    assert (type(error), type(error.__cause__)) == (RuntimeError, kind)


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


@pytest.mark.parametrize(
    ("results", "kind", "cause"),
    [
        ({"label": ["spam"]}, TypeError, "returned a dict"),
        ([], ValueError, "0 results instead of 1"),
        ([1, 2], ValueError, "2 results instead of 1"),
    ],
)
async def test_results_that_do_not_match_the_inputs_are_named(results, kind, cause):
    with pytest.raises(kind, match=cause):
        await Batcher(lambda _: results).submit("a")


async def test_each_result_may_be_a_dict():
    batcher = Batcher(lambda items: [{"label": item} for item in items])
    assert await batcher.submit("a") == {"label": "a"}
