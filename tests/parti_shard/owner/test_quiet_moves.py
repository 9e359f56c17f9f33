"""How an owner chooses the moment of an announced move."""

import pytest

from parti_shard.ids import NO_MEMBER, PartitionId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput
from parti_shard.owner.quiet_moves import QUIET_MS, RETRY_MS
from parti_shard.state_machine.policy import Policy
from tests.parti_shard.router_fakes import (
    ME,
    OTHER,
    THIRD,
    WORKER,
    Bench,
    forward,
    payloads,
    serving,
    worker_ok,
)

FIRST = PartitionId(0)


def call(bench: Bench, number: int, partition: int = 0) -> int:
    """Deliver one message to the worker, and return the id with which the worker answers it."""
    bench.arrive(forward(b"call", epoch=1, first=number, partition=partition, timeout_ms=600_000))
    delivered = bench.delivered()
    assert len(delivered) == 1, f"message {number} is held back"
    return delivered[0][0]


def wait(bench: Bench, for_ms: int) -> None:
    for _ in range(for_ms // 50):
        bench.tick()


def revoked(bench: Bench) -> list[int]:
    return [partition for partition, _, _ in bench.orders().revoke]


def with_long_call(limits: RouterLimits | None = None) -> tuple[Bench, int]:
    """Return an owner whose partition 0 is announced while a call is a second old."""
    bench = serving(limits)
    running = call(bench, 1)
    wait(bench, 1_000)
    bench.announce(0, OTHER)
    return bench, running


def test_an_idle_partition_is_revoked_at_once_and_released_when_the_worker_has() -> None:
    bench = serving()
    bench.announce(0, OTHER)
    assert revoked(bench) == [0]
    assert bench.router.take_released() == []
    bench.arrive(forward(b"late", epoch=1, first=1))
    assert bench.answers() == {1: "NOT_OWNER/NO"}
    bench.now_ms += 7
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    assert bench.router.take_released() == [(0, 1)]
    assert bench.router.moves.paused_for_ms(bench.now_ms) == ((0, 7),)
    assert (bench.router.stats.moves_quiet, bench.router.stats.moves_impatient) == (1, 0)


def test_a_partition_with_a_long_call_keeps_serving_and_moves_when_that_call_ends() -> None:
    bench, running = with_long_call()
    for number in range(2, 60):
        bench.worker_sends(worker_ok(call(bench, number)))
        bench.tick()
    assert bench.router.moves.waits_for(FIRST, bench.now_ms) == "1 running call to end"
    bench.worker_sends(worker_ok(running))
    assert revoked(bench) == [0]
    assert set(bench.answers().values()) == {"ok@1"}


def test_new_messages_wait_while_young_calls_end_and_then_go_back_to_their_origin() -> None:
    bench = serving()
    running = call(bench, 1)
    bench.announce(0, OTHER)
    bench.arrive(forward(b"next", epoch=1, first=2))
    assert bench.delivered() == []
    bench.worker_sends(worker_ok(running))
    out = bench.orders()
    assert (out.deliver, len(out.revoke)) == (None, 1)
    assert bench.answers() == {1: "ok@1", 2: "NOT_OWNER/NO"}


def test_a_message_that_was_ready_before_the_pause_waits_too() -> None:
    bench = serving()
    call(bench, 1)
    bench.arrive(forward(b"ready", epoch=1, first=2))
    bench.announce(0, OTHER)
    assert bench.delivered() == []


def test_an_abandoned_pause_keeps_the_order_and_lasts_at_most_a_tick_longer() -> None:
    bench = serving()
    running = call(bench, 1)
    bench.announce(0, OTHER)
    bench.arrive(forward(b"a", b"b", b"c", epoch=1, first=2))
    bench.tick(QUIET_MS - 1)
    assert bench.delivered() == []
    bench.tick()
    resumed = bench.delivered()
    assert payloads(resumed) == [b"a", b"b", b"c"]
    assert bench.router.stats.pauses_abandoned == 1
    bench.worker_sends(worker_ok(running, *(delivery for delivery, _ in resumed[1:])))
    running = resumed[0][0]
    for number in range(5, 4 + RETRY_MS // 50):  # every call is young, but no pause begins yet
        bench.tick()
        running, before = call(bench, number), running
        bench.worker_sends(worker_ok(before))
    bench.tick()
    bench.arrive(forward(b"paused again", epoch=1, first=99))
    assert bench.delivered() == []


def test_a_withdrawn_announcement_resumes_delivery_and_moves_nothing() -> None:
    bench = serving()
    running = call(bench, 1)
    bench.announce(0, OTHER)
    bench.arrive(forward(b"next", epoch=1, first=2))
    bench.announce(0, NO_MEMBER)
    ((delivery, _),) = bench.delivered()
    bench.worker_sends(worker_ok(running, delivery))
    bench.tick()
    assert revoked(bench) == []


def test_the_leaders_revoke_ends_the_wait_and_a_new_epoch_is_not_paused() -> None:
    bench = serving()
    running = call(bench, 1)
    bench.announce(0, OTHER)
    bench.revoke(0, OTHER)
    assert revoked(bench) == [0]
    assert (bench.router.stats.moves_quiet, bench.router.stats.moves_impatient) == (0, 1)
    bench.worker_sends(worker_ok(running))
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    bench.arrive(forward(b"again", epoch=bench.serve(0), first=2))
    assert payloads(bench.delivered()) == [b"again"]


def test_a_partition_that_the_worker_reports_as_busy_waits_and_is_not_paused() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(busy=frozenset({0})))
    bench.announce(0, OTHER)
    bench.worker_sends(worker_ok(call(bench, 1)))
    bench.tick()
    assert revoked(bench) == []
    assert "busy" in bench.router.moves.waits_for(FIRST, bench.now_ms)
    bench.worker_sends(WorkerInput(busy=frozenset()))
    bench.tick()
    assert revoked(bench) == [0]


def test_a_move_waits_until_it_may_begin() -> None:
    bench, prepared = serving(), {THIRD}
    bench.router.moves.may_begin = lambda _holding, target, _now_ms: target in prepared
    bench.announce(0, OTHER)
    bench.tick()
    assert revoked(bench) == []
    assert "target" in bench.router.moves.waits_for(FIRST, bench.now_ms)
    bench.announce(0, THIRD)
    assert revoked(bench) == [0]


def test_slow_handovers_count_against_the_limit_until_the_next_grant() -> None:
    bench = serving()
    bench.table.policy = Policy(moves_in_flight_max=2)
    for partition in (1, 2, 3):
        bench.serve(partition)
    call(bench, 1, partition=3)
    for partition in range(4):
        bench.announce(partition, OTHER)
    assert revoked(bench) == [0, 1]
    call(bench, 2, partition=3)  # not paused either
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    wait(bench, 1_000)
    assert revoked(bench) == []
    assert "other moves" in bench.router.moves.waits_for(PartitionId(2), bench.now_ms)
    bench.grant(0, OTHER)
    assert revoked(bench) == [2]


@pytest.mark.parametrize(
    ("leaving", "patience_ms"),
    [("sidecar", 45_000), (0, 15_000), (25_000, 10_000), (10**6, 45_000)],
)
def test_a_shutdown_leaves_time_for_a_whole_handover(leaving: str | int, patience_ms: int) -> None:
    bench, _ = with_long_call(RouterLimits(drain_ms=60_000, handover_ms=10_000))
    for after_ms in (patience_ms - 50, 0):  # a repeated report must not extend the time
        if isinstance(leaving, str):
            bench.router.moves.sidecar_draining(bench.now_ms)
        else:
            bench.worker_sends(WorkerInput(closing=True, closing_within_ms=leaving))
        bench.tick(after_ms)
    assert revoked(bench) == []
    bench.tick()
    assert bench.orders().revoke == [(0, 1, 10_000)]


def test_a_new_worker_inherits_neither_busy_partitions_nor_the_closing_time() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(closing=True, closing_within_ms=1, busy=frozenset({0})))
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.attach()
    bench.arrive(forward(b"call", epoch=bench.serve(0), first=1))
    ((running, _),) = bench.delivered()
    bench.announce(0, OTHER)
    assert revoked(bench) == []
    bench.worker_sends(worker_ok(running))
    assert revoked(bench) == [0]


def test_a_partition_without_a_serving_worker_is_released_without_waiting() -> None:
    bench, _ = with_long_call()
    bench.router.moves.may_begin = lambda *_: False
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.grant(1, ME)
    bench.announce(1, OTHER)
    assert sorted(bench.router.take_released()) == [(0, 1), (1, 1)]
