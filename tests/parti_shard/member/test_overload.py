"""Single rules of the router under overload. `tests/overload` judges their effect together."""

import msgspec
import pytest

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import ResultBatch
from parti_shard.messages.outboxes import destination_of
from tests.parti_shard.router_fakes import (
    INBOUND,
    OTHER,
    WORKER,
    failed,
    forward,
    linked,
    make_bench,
    one_remote_partition,
    payloads,
    send,
    serving,
    worker_failed,
    worker_ok,
)


def by_key(*keys, first=1):
    batch = send(*keys, partition=BY_KEY, first=first)
    batch.keys = list(keys)
    return batch


def test_an_idempotent_message_is_not_repeated_after_two_workers_died_with_it():
    bench = serving()
    bench.send(send(b"fatal", idempotent=True))
    for _ in range(2):
        assert payloads(bench.delivered()) == [b"fatal"]
        bench.router.detach_worker(WORKER, bench.now_ms)
        bench.attach()
        bench.serve(0)
    assert not bench.delivered()
    assert bench.outcomes() == {1: "HANDLER_FAILED/UNKNOWN"}
    assert bench.router.stats.calls_crashing == 1
    assert [list(targets) for targets in bench.router.incidents.values()] == [[(0, b"")]] * 2


def test_other_lost_attempts_do_not_count_as_deaths():
    bench = linked()
    bench.send(send(b"a", idempotent=True))
    for died in (False, True, False, False):
        [(item_id, _)] = bench.forwarded()
        lost = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, worker_died=died)
        bench.results(failed(item_id, failure=lost))
        bench.grant(0, OTHER)
    assert payloads(bench.forwarded()) == [b"a"]


def test_equal_messages_in_one_death_are_not_a_second_death():
    bench = serving()
    bench.send(send(b"same", b"same"))
    bench.delivered()
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert set(bench.outcomes().values()) == {"WORKER_LOST/UNKNOWN"}
    assert bench.router.stats.calls_crashing == 0


@pytest.mark.parametrize(("key_order", "passing"), [(True, [b"other"]), (False, [])])
def test_a_key_passes_a_busy_one_only_if_the_worker_has_key_order(key_order, passing):
    bench = one_remote_partition(partition_window=2)
    bench.results(ResultBatch([], [], [], key_order=key_order))
    bench.send(by_key(b"hot", b"hot", b"hot", b"other"))
    bench.tick()
    assert payloads(bench.forwarded()) == [b"hot", b"hot", *passing]


READ, SHARED = b'{"call":"A.read"}', frozenset({"A.read"})
READER = 77  # the stream of another client


def calls_of_one_key(*calls, first=1):
    batch = by_key(*[b"hot"] * len(calls), first=first)
    batch.payloads = list(calls)
    return batch


@pytest.mark.parametrize(
    ("call", "passes"),
    [
        (READ, True),
        (b' {"args": [1], "call": "A.read"}', True),
        (msgspec.msgpack.encode({"call": "A.read", "args": [b"\xff"]}), True),
        (b'{"call":"A.add","args":[{"call":"A.read"}]}', False),
        (b'{"call":"B.read"}', False),
        (b'{"call":"\xff"}', False),
        (b'{"call":[]}', False),
        pytest.param(b'{"args":' + b"[" * 50_000, False, id="deep"),
        (b"\x81", False),
        (b"", False),
    ],
)
def test_only_a_shared_call_passes_the_backlog_of_its_own_key(call, passes):
    bench = one_remote_partition(partition_window=4)
    bench.results(ResultBatch([], [], [], key_order=True, shared_methods=SHARED))
    bench.send(calls_of_one_key(*[b"turn"] * 5))
    bench.router.open_client(READER)
    bench.send(calls_of_one_key(call), READER)
    bench.tick()
    bench.send(calls_of_one_key(call, first=2), READER)
    assert payloads(bench.forwarded()) == [b"turn"] * 4 + [call] * 2 * passes


def test_waiting_calls_return_to_their_keys_order_when_their_method_becomes_a_turn():
    bench = one_remote_partition(partition_window=2)
    bench.results(ResultBatch([], [], [], key_order=True, shared_methods=SHARED))
    bench.send(calls_of_one_key(READ, READ, READ))
    bench.tick()
    bench.results(ResultBatch([], [], [], key_order=True))
    bench.send(calls_of_one_key(b"turn", first=4))
    bench.tick()
    assert payloads(bench.forwarded()) == [READ, READ]


def test_an_owner_tells_old_and_new_streams_the_shared_methods_of_its_newest_worker():
    router = make_bench().router
    for worker, names in enumerate((SHARED, SHARED | {"A.count"}), 100):
        router.attach_worker(worker, "app", 8, 8, 0, key_order=True, shared_methods=names)
        router.open_inbound(worker, worker)
        for stream in (INBOUND, worker):
            assert router.take_inbound(stream).shared_methods == names


def test_an_owner_tells_origins_each_change_of_the_key_order_once():
    bench = make_bench()
    for worker, key_order in enumerate((True, False)):
        bench.router.attach_worker(worker, "app", 8, 8, bench.now_ms, key_order=key_order)
        assert destination_of("inbound", INBOUND) in bench.router.take_dirty()
        assert bench.router.take_inbound(INBOUND).key_order is key_order
        assert bench.router.take_inbound(INBOUND) is None


def test_the_reserve_refuses_slow_keys_first_and_then_their_partitions():
    bench = one_remote_partition(client_in_flight_max=64)
    bench.send(by_key(*[b"hot"] * 60))
    bench.tick(1_000)
    for number, key in enumerate((b"hot", b"a", b"b", b"c"), 61):
        bench.send(by_key(key, first=number))
    assert bench.outcomes() == {61: "OVERLOADED/NO", 64: "OVERLOADED/NO"}
    assert bench.router.stats.shed_for == {OTHER: 2}


def test_streams_that_never_begin_leave_the_last_places_to_other_partitions():
    bench = linked(RouterLimits(streamed_replies_max=16))
    for batch in (send(*[b""] * 15), send(b"", first=16), send(b"", first=17, partition=1)):
        batch.stream_at = list(range(len(batch.ids)))
        bench.send(batch)
        bench.tick(1_000)
    assert bench.outcomes() == {16: "OVERLOADED/NO"}


@pytest.mark.parametrize("limit", ["backlog_messages_max", "backlog_bytes_max"])
def test_a_clients_backlog_is_parked_under_its_own_limits(limit):
    bench = make_bench(RouterLimits(backlog_from=2, parked_messages_per_partition=2, **{limit: 3}))
    for number in range(1, 7):
        bench.send(send(b"x", first=number))
    assert bench.outcomes() == {6: "PARKING_FULL/NO"}
    assert bench.router.stats.limits_hit[limit] == 1


def test_busy_partitions_together_use_all_credits_and_idle_ones_keep_their_own():
    bench = serving(credits_=16, each=16)
    bench.serve(1)
    bench.send(send(*[b"a"] * 20))
    assert len(bench.delivered()) == 14
    bench.send(send(*[b"b"] * 20, partition=1, first=21))
    assert payloads(bench.delivered()) == [b"b", b"b"]


def test_a_message_that_waits_for_credits_is_refused_before_its_deadline():
    bench = serving(each=1)
    bench.arrive(forward(b"runs", b"waits", epoch=1, first=1, timeout_ms=1_000))
    bench.delivered()
    bench.tick(850)
    assert not bench.answers()
    bench.tick(50)
    assert bench.answers() == {2: "DEADLINE_EXCEEDED/NO"}


def test_a_message_that_the_worker_sheds_is_counted_and_listed_for_a_while():
    bench = serving()
    bench.send(send(b"a"))
    bench.delivered()
    bench.worker_sends(worker_failed(1, failure=Failure(Reason.DEADLINE_EXCEEDED, Executed.NO)))
    assert bench.router.stats.shed == len(bench.router.recently_shed(bench.now_ms)) == 1
    assert not bench.router.recently_shed(bench.now_ms + 11_000)


def test_an_overdue_handler_is_reported_once_and_listed_until_it_ends():
    bench = serving()
    bench.send(send(b"stuck", b"behind", timeout_ms=1_000))
    bench.delivered()
    bench.tick(5_000)
    assert not bench.router.overdue()
    bench.tick(1_000)
    assert bench.router.incidents.popitem()
    bench.tick(1_000)
    assert [item.payload for item in bench.router.overdue()] == [b"stuck"]
    assert not bench.router.incidents
    bench.worker_sends(worker_ok(1, 2))
    bench.tick(1_000)
    assert bench.router.stats.handlers_overdue == 0


@pytest.mark.parametrize("limit", ["partition_window", "first_window"], ids=["parked", "held back"])
def test_an_origin_sheds_its_old_backlog_once_the_owner_has_shed_a_message_of_it(limit):
    bench = one_remote_partition(first_answer_ms=60_000, **{limit: 1})
    bench.send(send(b"1", b"2", b"3", b"4", timeout_ms=1_000))
    shed = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO)
    bench.forwarded()
    bench.tick(600)
    bench.results(failed(1, failure=shed))
    assert payloads(bench.forwarded()) == [b"2"], "the first one had not waited here"
    bench.results(failed(2, failure=shed))
    assert payloads(bench.forwarded()) == [b"4"], "the last one displaces no other"
    assert bench.outcomes()[3] == "DEADLINE_EXCEEDED/NO"


def test_a_hot_key_that_many_members_call_leaves_room_in_its_partitions_queue():
    bench = make_bench(RouterLimits(intake_messages_per_partition=32), partitions=1)
    bench.router.attach_worker(WORKER, "app", 4, 4, bench.now_ms, key_order=True)
    bench.serve(0)
    delivered = []
    for number, key in enumerate([b"hot"] * 40 + [b"other"], 1):
        batch = forward(key, epoch=1, first=number)
        batch.keys = [key]
        bench.arrive(batch)
        delivered += payloads(bench.delivered())
    assert delivered[-1] == b"other"
