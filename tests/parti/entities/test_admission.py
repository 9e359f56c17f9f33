"""However a worker's limits are filled, a real owner still delivers the deepest callees.

The last test concerns when a shared call may begin.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from contextlib import ExitStack, closing, suppress
from random import Random
from types import SimpleNamespace

import pytest

from parti._serving.handler import GiveBack
from parti._values import Message, end_of
from parti.entities import _limits as limits
from parti.entities._runtime.admission import Admission, BusyError, HeldCredits, check_shared_room
from parti.entities._runtime.indexed_receipts import IndexedReceipts
from parti.entities._runtime.records import Effect, HeldPartition, LoadedEntity
from parti.entities._runtime.streaming.subscriptions import Subscriptions
from parti.entities.stores import Fence
from tests.parti_shard.router_fakes import INBOUND, WORKER, forward, make_bench
from tests.support.seeds import chosen_seeds

PARTITIONS = 64


class Worker:
    """The admission of a worker whose shared calls never end, behind a real owner."""

    def __init__(self):
        self._partitions = {
            n: SimpleNamespace(subscriptions=0, held_credits=0) for n in range(PARTITIONS)
        }
        self._held = HeldCredits(self._partitions)
        self._subscriptions = Subscriptions(self._held)
        self._entities, self._ids, self._stack = {}, itertools.count(1), ExitStack()
        self._admitted = []  # the partition and key of each call
        self.calls = 0

    def _loaded(self, kind, partition, key):
        name, held = (kind, f"{partition}/{key}"), self._partitions[partition]
        new = SimpleNamespace(id=name, held=held, shared_calls=0, subscriptions=0)
        return self._entities.setdefault(name, new)

    def subscribe(self, partition, key):
        with suppress(BusyError):
            loaded = self._loaded("A", partition, key)
            self._stack.enter_context(self._subscriptions.slot(loaded, 0, fan_out=False))
            self._admitted.append((partition, key))

    def call(self, depth, kind, partition, key):
        """Return whether a shared call is admitted, by the steps of `SharedCalls.call`."""
        loaded, free = self._loaded(kind, partition, key), limits.PLACES * (depth + 1) - self.calls
        if free <= 0:
            return False
        try:
            with ExitStack() as stack:
                self._held.take(loaded, depth)
                stack.callback(self._held.give_back, loaded)
                check_shared_room(loaded, depth, free - 1)
                self._stack.push(stack.pop_all())
        except BusyError:
            return False
        self.calls += 1
        loaded.shared_calls += 1
        self._admitted.append((partition, key))
        return True

    def undelivered(self, *callees):
        """Return how many of the admitted calls and these callees an owner would hold back."""
        bench = make_bench(partitions=PARTITIONS)
        sizes = limits.CREDITS, limits.CREDITS
        bench.router.attach_worker(WORKER, "app", *sizes, bench.now_ms, key_order=True)
        for partition in range(PARTITIONS):
            bench.serve(partition)
        waiting, first = 0, 1
        calls = [*self._admitted, *callees]
        for partition, each in itertools.groupby(calls, key=lambda call: call[0]):
            keys = [b"%d" % key for _, key in each]
            batch = forward(*[b""] * len(keys), partition=partition, epoch=1, first=first)
            batch.keys, first, waiting = keys, first + len(keys), waiting + len(keys)
            bench.router.inbound_frame(INBOUND, batch, bench.now_ms)
            while (output := bench.router.take_worker(WORKER, bench.now_ms)) and output.deliver:
                waiting -= len(output.deliver.ids)
        return waiting


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(6, new=6))
def test_each_depth_is_admitted_and_delivered_beside_all_lower_ones(seed):
    rng, worker = Random(seed), Worker()
    for partition in range(rng.choice((0, 1, 16, 16))):
        for _ in range(limits.SUBSCRIPTIONS_PER_PARTITION_MAX):
            worker.subscribe(partition, 0)
    kinds, partitions = rng.choice(("A", "AB", "ABC")), rng.choice((1, 16, PARTITIONS))
    for depth in range(limits.DEPTH_MAX + 1):
        assert worker.call(depth, "A", 0, 0), f"the hot entity admits nothing at depth {depth}"
        for kind in kinds:
            while worker.call(depth, kind, 0, 0):
                pass
        for key in range(limits.PLACES):
            worker.call(depth, "A", key * partitions // limits.PLACES, 1 + key)
    assert not worker.undelivered((0, 0), (PARTITIONS - 1, 0))


def test_an_entity_with_more_callers_than_free_places_admits_their_callees():
    worker = Worker()
    assert all(worker.call(3, "A", 0, 0) for _ in range(limits.PLACES))
    assert all(worker.call(3, "A", 1, key) for key in range(3 * limits.PLACES))
    assert worker.call(4, "A", 0, 0)


def test_calls_that_are_spread_over_the_partitions_get_all_places():
    worker = Worker()
    for number in range(limits.SUBSCRIPTIONS_MAX):
        worker.subscribe(number % PARTITIONS, number)
    for depth in range(limits.DEPTH_MAX + 1):
        keys = range(depth * limits.PLACES, (depth + 1) * limits.PLACES)
        assert all(worker.call(depth, "A", key % PARTITIONS, key) for key in keys)


def test_ended_calls_leave_nothing_counted():
    in_use = HeldCredits({})
    held = SimpleNamespace(held_credits=0)
    entities = [SimpleNamespace(id=("A", key), held=held) for key in "aabacb"]
    for loaded in entities:
        in_use.take(loaded, 0)
    for loaded in entities:
        in_use.give_back(loaded)
    assert vars(in_use) == vars(HeldCredits({}))
    assert not held.held_credits


def hindered(obstacle):
    """Return an admission and a request with at most one reason to wait or to give up."""
    fence = Fence(1, 0, 1, 0)
    held = HeldPartition(fence, 1, IndexedReceipts(None, fence, None), 0)
    held.dropped = obstacle == "dropped"
    loaded = LoadedEntity(held, ("A", "a"), b"" if obstacle == "unloaded" else b"state")
    loaded.unsaved = Effect(loaded) if obstacle == "unsaved" else None
    message = Message(0, 1, deadline_ms=int(obstacle == "late"))
    end_of(message).begun = obstacle == "ending"
    loader = SimpleNamespace(load=lambda *_: asyncio.Future())
    committer = SimpleNamespace(failure="down" if obstacle == "failing" else "")
    until_ms = 0 if obstacle == "unleased" else sys.maxsize
    admission = Admission(None, loader, committer, lambda: until_ms, None)
    return admission, SimpleNamespace(loaded=loaded, message=message)


def ends_immediately(work):
    with closing(work):
        try:
            work.send(None)
        except (StopIteration, GiveBack) as end:
            return isinstance(end, StopIteration)
    return False


@pytest.mark.parametrize("obstacle", ["", "unsaved", "dropped", "ending", "unleased", "late"])
async def test_a_read_skips_its_wait_only_if_that_would_end_immediately(obstacle):
    admission, request = hindered(obstacle)
    assert admission.is_readable(request) == (not obstacle)
    assert ends_immediately(admission.until_readable(request)) == (not obstacle)


@pytest.mark.parametrize(
    "obstacle", ["", "unloaded", "dropped", "ending", "unleased", "late", "failing"]
)
async def test_a_turn_skips_its_preparation_only_if_that_would_do_nothing(obstacle):
    admission, request = hindered(obstacle)
    assert admission.is_prepared(request) == (not obstacle)
    preparation = admission.prepare(request.message, request.loaded, object())
    assert ends_immediately(preparation) == (not obstacle)
