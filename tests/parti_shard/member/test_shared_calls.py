"""A shared call passes the turns of other senders, and its own sender's only if they await."""

import sys
from collections import deque

import pytest

from parti_shard.ids import BY_KEY
from parti_shard.limits import RouterLimits
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.batches import ResultBatch, WorkerInput
from parti_shard.messages.fair_queue import FairQueue
from parti_shard.messages.ordered_reads import OrderedReads
from parti_shard.messages.outboxes import InboundStream, destination_of
from tests.parti_shard.router_fakes import (
    CLIENT,
    INBOUND,
    WORKER,
    forward,
    make_bench,
    one_remote_partition,
    payloads,
    send,
    worker_ok,
)

READ, TURN, TURNS = b'{"call":"A.read"}', b'{"call":"A.add"}', 100
COUNT, CLEAR = b'{"call":"A.count"}', b'{"call":"A.clear"}'
SHARED, SECOND_CLIENT, HOT = frozenset({"A.read", "A.count"}), 77, frozenset({b"hot"})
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


def send_read(bench, kind, timeout_ms=0, first=TURNS + 1):
    batch = calls(READ, first=first, timeout_ms=timeout_ms)
    batch.stream_at = [0] if kind == "stream" else []
    bench.send(batch)


def tick(bench, after_ms):
    bench.tick(after_ms)
    bench.check()


def report(bench, keys=HOT):
    bench.router.worker_input(WORKER, WorkerInput(awaiting_keys=keys), bench.now_ms)


def delivered_reads(bench, keys):
    """Return the reads that are delivered within three ticks, each after a report of `keys`."""
    numbers = []
    for _ in range(3):
        report(bench, keys)
        tick(bench, 50)
        reads = [number for number, body in bench.delivered() if body == READ]
        if reads:
            bench.worker_sends(worker_ok(*reads))
        numbers += reads
    return numbers


def calls_before(bench, last, each_ms):
    """Answer one call every `each_ms`, and return how many are delivered before `last`."""
    running, count = deque(), 0
    for _ in range(2 * TURNS):
        for number, body in bench.delivered():
            if body == last:
                return count
            running.append(number)
            count += 1
        tick(bench, each_ms)
        bench.worker_sends(worker_ok(running.popleft()))
    pytest.fail(f"{last} was not delivered after {count} calls")


@pytest.mark.slow_cases
@pytest.mark.parametrize("kind", ["call", "stream"])
@pytest.mark.parametrize(("each_ms", "timeout_ms"), [(1, 30_000), (20, 2_100), (290, 30_000)])
def test_a_read_follows_turns_that_never_await_however_slow_they_are(
    bench, kind, each_ms, timeout_ms
):
    bench.send(calls(*[TURN] * TURNS, timeout_ms=300_000))
    send_read(bench, kind, timeout_ms)
    assert calls_before(bench, READ, each_ms) == TURNS


@pytest.mark.slow_cases
def test_a_turn_follows_its_senders_earlier_reads(bench):
    bench.send(calls(*[READ] * TURNS, TURN))
    assert calls_before(bench, TURN, each_ms=20) == TURNS


@pytest.mark.slow_cases
@pytest.mark.parametrize(("others", "is_gone"), [(TURNS, False), (8, False), (8, True)])
def test_a_turn_follows_its_senders_reads_that_pass_another_backlog(bench, others, is_gone):
    """The other client's backlog may also be gone before the turn is sent."""
    bench.router.open_client(SECOND_CLIENT)
    bench.send(calls(*[TURN] * others), SECOND_CLIENT)
    tick(bench, 50)
    bench.send(calls(*[READ, COUNT, READ] * 20))
    order, running = [], deque()
    for _ in range(others if is_gone else 0):
        for number, body in bench.delivered():
            order.append(body)
            if body == TURN:
                bench.worker_sends(worker_ok(number))
            else:
                running.append(number)
        tick(bench, 5)
    assert order.count(TURN) == others * is_gone
    bench.send(calls(CLEAR, first=61))
    while CLEAR not in order:
        for number, body in bench.delivered():
            order.append(body)
            running.append(number)
        tick(bench, 5)
        bench.worker_sends(worker_ok(running.popleft()))
    before = order[: order.index(CLEAR)]
    assert before.count(READ) + before.count(COUNT) == 60


def test_a_turn_leaves_other_senders_reads_and_released_reads_in_their_queue():
    reads, by_key, [first, released] = waiting(TURN, READ)
    reads.release(HOT)
    reads.tick(SHARED)
    passing = Arrival(InboundStream(2, 2), 1, 0, 1, b"hot", READ, 0, 600)
    last = Arrival(first.stream, 1, 0, 1, b"hot", TURN, 0, 600)
    for call in (passing, last):
        by_key.add(reads.group(call, by_key, SHARED), call)
    assert list(by_key.queues[b"hot", "A.read"]) == [released, passing]


def test_a_report_releases_the_reads_that_a_turn_has_recalled(bench):
    bench.router.open_client(SECOND_CLIENT)
    bench.send(calls(*[TURN] * TURNS), SECOND_CLIENT)
    tick(bench, 50)
    bench.send(calls(*[READ] * 6, CLEAR))
    assert sum(len(delivered_reads(bench, HOT)) for _ in range(3)) == 6


def test_a_read_follows_an_earlier_one_that_has_passed_a_backlog():
    reads, by_key, [turn] = waiting(TURN)
    other = InboundStream(2, 2)
    first, second = (Arrival(other, 1, 0, 1, b"hot", READ, 0, 600) for _ in range(2))
    by_key.add(group := reads.group(first, by_key, SHARED), first)
    by_key.remove([(b"hot", turn)])
    assert reads.group(second, by_key, SHARED) == group != b"hot"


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
def test_reads_pass_in_order_when_their_entitys_turn_awaits(bench, kind):
    bench.send(calls(*[TURN] * TURNS))
    send_read(bench, kind)
    send_read(bench, kind, first=TURNS + 2)
    assert not delivered_reads(bench, frozenset({b"another"}))
    assert len(delivered_reads(bench, HOT)) == 2
    assert list(bench.outcomes(CLIENT)) == [TURNS + 1, TURNS + 2]


def test_one_report_takes_a_read_through_all_queues_of_a_member(bench):
    bench.send(calls(*[TURN] * TURNS, READ))
    tick(bench, 50)
    assert READ not in payloads(bench.delivered())
    bench.router.take_dirty()
    report(bench)
    assert "inbound" not in str(bench.router.take_dirty()), "no other member has sent anything"
    tick(bench, 50)
    assert READ in payloads(bench.delivered())


def test_a_report_does_not_release_later_reads(bench):
    bench.send(calls(*[TURN] * TURNS))
    tick(bench, 50)
    report(bench)
    send_read(bench, "call")
    assert calls_before(bench, READ, each_ms=1) == TURNS


def test_an_owner_passes_a_report_once_to_the_origins_that_have_sent_to_its_keys(bench):
    bench.router.open_inbound(other := 99, 3)
    batch = forward(TURN, TURN, epoch=1, first=1)
    batch.keys = [b"hot", b"quick"]
    bench.arrive(batch)
    bench.delivered()
    for stream in (INBOUND, other):
        bench.router.take_inbound(stream)  # the shared methods
    bench.router.take_dirty()
    report(bench, HOT | {b"another"})
    assert destination_of("inbound", INBOUND) in bench.router.take_dirty()
    assert bench.router.take_inbound(INBOUND).awaiting_keys == HOT
    assert bench.router.take_inbound(INBOUND) is bench.router.take_inbound(other) is None


def test_an_origin_lets_a_read_pass_when_the_owner_reports_its_key():
    bench = one_remote_partition(partition_window=4)
    bench.results(ResultBatch([], [], [], key_order=True, shared_methods=SHARED))
    bench.send(calls(*[TURN] * 20, READ))
    bench.tick()
    assert READ not in payloads(bench.forwarded())
    bench.results(ResultBatch([], [], [], awaiting_keys=HOT))
    bench.tick()
    assert payloads(bench.forwarded()) == [READ]


@pytest.mark.parametrize("reader", ["is another client", "is remote"])
def test_other_reads_pass_at_once(bench, reader):
    bench.send(calls(*[TURN] * TURNS))
    bench.tick()
    if reader == "is another client":
        bench.router.open_client(SECOND_CLIENT)
        bench.send(calls(READ), SECOND_CLIENT)
    else:
        batch = forward(READ, epoch=1, first=1)
        batch.keys = [b"hot"]
        bench.arrive(batch)
    assert any(b"A.read" in body for body in payloads(bench.delivered()))


def waiting(*bodies, is_waiting=lambda _: True):
    """Return the reads and the queue of an owner, and the calls in that queue."""
    reads, by_key = OrderedReads(is_waiting, Arrival.regroup), FairQueue()
    sender = InboundStream(1, 1)
    sent = [Arrival(sender, 1, 0, 1, b"hot", body, 0, 600) for body in bodies]
    for call in sent:
        by_key.add(reads.group(call, by_key, SHARED), call)
    return reads, by_key, sent


@pytest.mark.parametrize("passes", [False, True])
def test_a_read_that_has_left_its_queue_is_forgotten(passes):
    reads, by_key, [turn] = waiting(TURN, is_waiting=lambda _: False)
    read = Arrival(InboundStream(2, 2) if passes else turn.stream, 1, 0, 1, b"hot", READ, 0, 600)
    by_key.add(reads.group(read, by_key, SHARED), read)
    by_key.take_all()
    references = sys.getrefcount(read)
    reads.tick(SHARED)
    assert not reads.follows_reads(read)
    remaining = sys.getrefcount(read)
    assert remaining == references - 1


def test_a_waiting_read_whose_method_becomes_a_turn_keeps_its_place():
    reads, by_key, sent = waiting(TURN, READ, TURN)
    reads.release(HOT)
    reads.tick(frozenset())
    assert by_key.take_all() == sent
