"""A shared call sees its sender's quick turns, and passes slow ones and those of other senders."""

import sys
from collections import deque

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
SHARED, SECOND_CLIENT, UNIX_MS = frozenset({"A.read"}), 77, 1_700_000_000_000
AT_ORIGIN, AT_OWNER = (4, 100), (256, 12)  # a partition's window, and the worker's credits


@pytest.fixture(params=[AT_ORIGIN, AT_OWNER, (8, 12)], ids=["origin", "owner", "both"])
def bench(request):
    """Return a member whose limits put a backlog at its origin, at its owner, or at both."""
    window, places = request.param
    bench = make_bench(RouterLimits(partition_window=window, first_window=1_000), partitions=1)
    order = {"key_order": True, "shared_methods": SHARED}
    bench.router.attach_worker(WORKER, "app", places, places, bench.now_ms, **order)
    bench.serve(0)
    bench.table.level = 5
    return bench


def calls(*bodies, first=1, timeout_ms=0):
    batch = send(*bodies, partition=BY_KEY, first=first, timeout_ms=timeout_ms)
    batch.keys = [b"hot"] * len(bodies)
    return batch


def stream(first, until_ms=0):
    batch = calls(b'{"call":"A.read","until_ms":%d}' % until_ms, first=first, timeout_ms=3_600_000)
    batch.stream_at = [0]
    return batch


def tick(bench, after_ms):
    bench.now_ms += after_ms
    bench.router.tick(bench.now_ms, UNIX_MS + bench.now_ms)
    bench.check()


def send_read(bench, kind, timeout_ms, first=TURNS + 1):
    if kind == "call":
        bench.send(calls(READ, first=first, timeout_ms=timeout_ms))
    else:
        bench.send(stream(first, UNIX_MS + bench.now_ms + timeout_ms))


def run_until_read(bench, each_ms):
    """Answer one turn every `each_ms`. Return how many precede the read, and how long it waits."""
    began_ms, running, count = bench.now_ms, deque(), 0
    for _ in range(2 * TURNS):
        for number, body in bench.delivered():
            if b"A.read" in body:
                return count, bench.now_ms - began_ms
            running.append(number)
            count += body == TURN
        tick(bench, each_ms)
        bench.worker_sends(worker_ok(running.popleft()))
    pytest.fail(f"the read was not delivered after {count} turns")


@pytest.mark.slow_cases
@pytest.mark.parametrize("kind", ["call", "stream"])
@pytest.mark.parametrize(
    ("timeout_ms", "sees_all", "waits_ms"),
    [
        (30_000, True, 2_000),
        (2_600, True, 2_000),  # it has advanced enough after a third of its timeout
        (2_000, False, 1_500),
        (900, False, 300),
    ],
)
def test_a_read_passes_quick_turns_only_to_meet_its_timeout(
    bench, kind, timeout_ms, sees_all, waits_ms
):
    bench.send(calls(*[TURN] * TURNS))
    send_read(bench, kind, timeout_ms)
    count, waited_ms = run_until_read(bench, each_ms=20)
    assert (count == TURNS) is sees_all
    assert waits_ms - 200 <= waited_ms <= waits_ms + 60


@pytest.mark.parametrize("bench", [AT_ORIGIN, AT_OWNER], ids=["origin", "owner"], indirect=True)
def test_under_overload_a_read_passes_before_it_could_be_shed(bench):
    bench.send(calls(*[TURN] * 20, timeout_ms=1_000))
    bench.send(calls(*[TURN] * (TURNS - 20), first=21))
    send_read(bench, "call", 9_000)
    assert run_until_read(bench, each_ms=80)[1] < 9_000 / 2


@pytest.mark.slow_cases
@pytest.mark.parametrize("lasting", ["subscription", "long read"])
def test_a_lasting_shared_call_does_not_make_its_entity_slow(bench, lasting):
    if lasting == "subscription":  # of another member, so that the owner frees its payload
        batch = forward(READ, epoch=1, first=1)
        batch.keys, batch.stream_at = [b"hot"], [0]
        bench.arrive(batch)
    else:
        bench.send(calls(READ, first=TURNS + 2))
    assert payloads(bench.delivered()) == [READ]
    for _ in range(3):
        tick(bench, 1_500)
    bench.send(calls(*[TURN] * TURNS, READ))
    assert run_until_read(bench, each_ms=1)[0] == TURNS


def test_a_read_follows_its_turns_although_many_calls_of_others_are_between(bench):
    bench.router.open_client(SECOND_CLIENT)
    bench.send(calls(*[TURN] * 20))
    bench.send(calls(*[b'{"call":"A.other"}'] * 300), SECOND_CLIENT)
    tick(bench, 50)
    first = bench.delivered()
    bench.send(calls(READ, first=21))
    tick(bench, 50)
    assert READ not in payloads(first + bench.delivered())


@pytest.mark.parametrize("kind", ["call", "stream"])
def test_a_read_that_arrives_behind_slow_turns_passes_with_the_earlier_ones(bench, kind):
    bench.send(calls(*[TURN] * TURNS))
    send_read(bench, kind, 30_000)
    seen = []
    for _ in range(15):
        seen += payloads(bench.delivered())
        tick(bench, 300)
    assert set(seen) == {TURN}
    send_read(bench, kind, 30_000, first=TURNS + 2)
    for _ in range(3):
        tick(bench, 50)
        if reads := [number for number, body in bench.delivered() if b"A.read" in body]:
            bench.worker_sends(worker_ok(*reads))
    assert list(bench.outcomes(CLIENT)) == [TURNS + 1, TURNS + 2]
    send_read(bench, kind, 30_000, first=TURNS + 3)
    assert any(b"A.read" in body for body in payloads(bench.delivered()))


@pytest.mark.parametrize("reader", ["shares a subscription", "is another client", "is remote"])
def test_other_reads_pass_at_once(bench, reader):
    bench.send(calls(*[TURN] * TURNS))
    bench.tick()
    if reader == "shares a subscription":
        bench.send(stream(first=TURNS + 1))
    elif reader == "is another client":
        bench.router.open_client(SECOND_CLIENT)
        bench.send(calls(READ), SECOND_CLIENT)
    else:
        batch = forward(READ, epoch=1, first=1)
        batch.keys = [b"hot"]
        bench.arrive(batch)
    assert any(b"A.read" in body for body in payloads(bench.delivered()))


def test_only_the_read_that_runs_out_of_time_passes(bench):
    bench.send(calls(*[TURN] * TURNS))
    bench.send(calls(READ, first=TURNS + 1, timeout_ms=600))
    bench.send(calls(READ, first=TURNS + 2))
    for ticks, reads in (3, 0), (3, 1):
        seen = []
        for _ in range(ticks):
            bench.tick(50)
            seen += payloads(bench.delivered())
        assert seen.count(READ) == reads


def waiting(*bodies, is_waiting=lambda _: True):
    """Return the reads and the queue of an owner, and calls with a timeout of 600 ms in it."""
    reads, by_key, sender = (
        OrderedReads(is_waiting, lambda _: False),
        FairQueue(),
        InboundStream(1, 1),
    )
    sent = [Arrival(sender, 1, 0, 1, b"hot", body, 0, 600) for body in bodies]
    for call in sent:
        by_key.add(reads.group(call, by_key, SHARED), call)
    return reads, by_key, sent


@pytest.mark.parametrize(
    ("now_ms", "overloaded", "passes"),
    [(1_500, False, False), (1_500, True, True), (2_400, False, True)],
)
def test_time_in_another_queue_counts_towards_a_reads_wait(now_ms, overloaded, passes):
    _, by_key, [turn] = waiting(TURN)
    reads = OrderedReads(is_waiting=lambda _: True, is_overloaded=lambda _: overloaded)
    reads.tick({}, SHARED, now_ms, 0)
    read = Arrival(turn.stream, 2, 0, 1, b"hot", READ, 0, 3_000)
    assert (reads.group(read, by_key, SHARED) != b"hot") is passes


def test_a_passing_read_takes_only_earlier_reads_of_its_method_along():
    reads, by_key, [turn] = waiting(TURN)
    shared = SHARED | {"A.export"}
    sent = [
        Arrival(turn.stream, 2, 0, 1, b"hot", body, 0, timeout_ms)
        for body, timeout_ms in [(READ, 9_000), (b'{"call":"A.export"}', 9_000), (READ, 600)]
    ]
    for call in sent:
        by_key.add(reads.group(call, by_key, shared), call)
    assert reads.tick({}, shared, 200, 0) == [sent[0], sent[2]]


def test_a_read_that_has_left_its_queue_is_forgotten_before_its_timeout():
    reads, by_key, sent = waiting(TURN, READ, is_waiting=lambda _: False)
    by_key.take_all()
    references = sys.getrefcount(sent[1])
    reads.tick({}, SHARED, 1, 0)
    remaining = sys.getrefcount(sent[1])
    assert remaining == references - 1


def test_a_waiting_read_whose_method_becomes_a_turn_keeps_its_place():
    reads, by_key, sent = waiting(TURN, READ, TURN)
    assert not reads.tick({}, frozenset(), 300, 0)
    assert by_key.take_all() == sent
