"""A release that the worker has not confirmed counts only when that worker's lease has ended."""

import pytest

from parti_shard.ids import WorkerId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput
from parti_shard.owner.departure import Departure, Liveness
from tests.parti_shard.router_fakes import ME, OTHER, WORKER, Bench, serving

SECOND = WorkerId(10)
LEASE_MS, HANDOVER_MS = 2_000, 100
EPOCH = (0, 1)


def drop(bench: Bench, liveness=Liveness.SILENT) -> None:
    bench.router.detach_worker(WORKER, bench.now_ms, Departure(liveness=liveness))


def replaced(bench: Bench) -> None:
    bench.attach(SECOND)


def cut_off(bench: Bench) -> None:
    bench.revoke(0, OTHER)
    bench.orders()
    bench.tick(HANDOVER_MS)


def dropped_in_a_move(bench: Bench) -> None:
    bench.revoke(0, OTHER)
    drop(bench)


def dropped_and_replaced(bench: Bench) -> None:
    drop(bench)
    bench.attach(SECOND)


def dropped_while_closing(bench: Bench) -> None:
    bench.worker_sends(WorkerInput(closing=True))
    drop(bench)


def cut_off_and_replaced(bench: Bench) -> None:
    cut_off(bench)
    bench.attach(SECOND)


def closed_by_the_exit(bench: Bench) -> None:
    bench.revoke(0, OTHER)
    bench.router.begin_exit()
    drop(bench, Liveness.STOPPED)


WAYS = [
    replaced,
    cut_off,
    dropped_in_a_move,
    dropped_and_replaced,
    dropped_while_closing,
    cut_off_and_replaced,
    closed_by_the_exit,
]


def given_up(way) -> tuple[Bench, int]:
    """Return an owner that has given its worker up, and the end of that worker's lease."""
    bench = serving(RouterLimits(handover_ms=HANDOVER_MS, worker_grace_ms=1))
    bench.lease(LEASE_MS)
    bench.orders()
    end_ms = bench.now_ms + LEASE_MS
    way(bench)
    bench.lease()  # not the worker's copy
    return bench, end_ms


@pytest.mark.parametrize("way", WAYS)
def test_the_release_waits_for_exactly_the_workers_lease(way):
    bench, end_ms = given_up(way)
    bench.tick(end_ms - bench.now_ms - 1)
    bench.changed(0)
    assert bench.router.take_released() == []
    bench.tick(1)
    assert bench.router.take_released() == [EPOCH]


@pytest.mark.parametrize("way", WAYS)
def test_only_the_stop_of_that_worker_ends_the_wait(way):
    bench, _ = given_up(way)
    bench.router.worker_stopped(SECOND, bench.now_ms)
    assert bench.router.take_released() == []
    bench.router.worker_stopped(WORKER, bench.now_ms)
    assert bench.router.take_released() == [EPOCH]


@pytest.mark.parametrize("way", [replaced, cut_off])
def test_a_worker_that_ends_its_stream_costs_no_wait(way):
    bench, _ = given_up(way)
    drop(bench, Liveness.STOPPED)
    assert bench.router.take_released() == [EPOCH]


def test_a_worker_that_was_cut_off_confirms_by_releasing_that_epoch():
    bench, _ = given_up(cut_off)
    assert bench.orders().cancel == [EPOCH]
    bench.worker_sends(WorkerInput(released=[(0, 2), (1, 1)]))
    assert bench.router.take_released() == []
    bench.worker_sends(WorkerInput(released=[EPOCH]))
    assert bench.router.take_released() == [EPOCH]


def test_the_next_worker_cannot_confirm_for_the_former():
    bench, _ = given_up(replaced)
    bench.worker_sends(WorkerInput(released=[EPOCH]), SECOND)
    assert bench.router.take_released() == []


def test_a_dropped_worker_that_exits_keeps_its_grace():
    bench = serving(RouterLimits(worker_grace_ms=1_000))
    drop(bench)
    bench.router.worker_stopped(WORKER, bench.now_ms)
    bench.tick(999)
    assert bench.router.take_released() == []
    bench.tick(1)
    assert bench.router.take_released() == [EPOCH]


def test_the_wait_of_an_epoch_neither_releases_nor_delays_the_next():
    bench, _ = given_up(replaced)
    bench.grant(0, ME)
    bench.revoke(0, OTHER)
    assert bench.router.take_released() == [(0, 2)]
    bench.grant(0, ME)
    bench.tick(LEASE_MS)
    assert bench.router.take_released() == []
    assert bench.orders(SECOND).assign == [(0, 3)]
