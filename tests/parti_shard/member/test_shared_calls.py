"""A shared call sees its sender's quick turns, and passes slow ones and those of other senders."""

import pytest

from parti_shard.ids import BY_KEY
from parti_shard.limits import RouterLimits
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.fair_queue import FairQueue
from parti_shard.messages.ordered_reads import OrderedReads
from parti_shard.messages.outboxes import InboundStream
from tests.parti_shard.router_fakes import (
    CLIENT,
    WORKER,
    forward,
    make_bench,
    payloads,
    send,
    worker_ok,
)

READ, TURN, TURNS = b'{"call":"A.read"}', b'{"call":"A.add"}', 100


@pytest.fixture(params=[(4, 100), (256, 12), (8, 12)], ids=["origin", "owner", "both"])
def bench(request):
    """Return a member whose limits put a backlog at its origin, at its owner, or at both."""
    window, places = request.param
    bench = make_bench(RouterLimits(partition_window=window, first_window=1_000), partitions=1)
    order = {"key_order": True, "shared_methods": frozenset({"A.read"})}
    bench.router.attach_worker(WORKER, "app", places, places, bench.now_ms, **order)
    bench.serve(0)
    bench.table.level = 5
    return bench


def calls(*bodies, first=1, timeout_ms=0):
    batch = send(*bodies, partition=BY_KEY, first=first, timeout_ms=timeout_ms)
    batch.keys = [b"hot"] * len(bodies)
    return batch


def subscription(first):
    batch = calls(READ, first=first)
    batch.stream_at = [0]
    return batch


@pytest.mark.parametrize("read_at", [0, 1, 8])
def test_a_read_follows_all_quick_turns_of_its_client(bench, read_at):
    bench.send(subscription(first=1))  # it stays open, and does not make the entity slow
    assert payloads(bench.delivered()) == [READ]
    bench.send(calls(*[TURN] * TURNS, first=2))
    seen = []
    for step in range(TURNS):
        if step == read_at:
            bench.send(calls(READ, first=TURNS + 2))
        delivered = bench.delivered()
        seen += payloads(delivered)
        bench.tick(200)
        if delivered:
            bench.worker_sends(worker_ok(*(number for number, _ in delivered)))
    assert seen == [TURN] * TURNS + [READ]


def test_reads_pass_the_slow_turns_of_their_client(bench):
    bench.send(calls(*[TURN] * TURNS, READ))
    seen = []
    for _ in range(15):
        seen += bench.delivered()
        bench.tick(300)
    [read] = [number for number, body in seen if body == READ]
    bench.worker_sends(worker_ok(read))
    assert list(bench.outcomes(CLIENT)) == [TURNS + 1]
    bench.send(calls(READ, first=TURNS + 2))
    assert READ in payloads(bench.delivered())


@pytest.mark.parametrize("reader", ["subscribes", "has another origin"])
def test_other_reads_pass_at_once(bench, reader):
    bench.send(calls(*[TURN] * TURNS))
    bench.tick()
    if reader == "subscribes":
        bench.send(subscription(first=TURNS + 1))
    else:
        batch = forward(READ, epoch=1, first=1)
        batch.keys = [b"hot"]
        bench.arrive(batch)
    assert READ in payloads(bench.delivered())


def test_only_the_read_that_runs_out_of_time_passes(bench):
    bench.send(calls(*[TURN] * TURNS, READ))
    bench.send(calls(READ, first=TURNS + 2, timeout_ms=600))
    for ticks, reads in (3, 0), (3, 1):
        seen = []
        for _ in range(ticks):
            bench.tick(50)
            seen += payloads(bench.delivered())
        assert seen.count(READ) == reads


def test_a_waiting_read_whose_method_becomes_a_turn_keeps_its_place():
    reads, by_key = OrderedReads(sender=lambda _: None, waits=lambda _: True), FairQueue()
    sent = [
        Arrival(InboundStream(1, 1), 1, 0, 1, b"hot", body, 0, 600) for body in (TURN, READ, TURN)
    ]
    for call in sent:
        by_key.add(reads.group(call, by_key, frozenset({"A.read"})), call)
    assert not reads.tick({}, frozenset(), 300)
    assert by_key.take_all() == sent
