"""Partitions that the worker fails to start: when they are reported, and for how long."""

import pytest

from parti_shard.errors import Reason
from parti_shard.ids import WorkerId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput
from parti_sidecar.rpc.status import detail_of, failure_from
from tests.parti_shard.router_fakes import ME, WORKER, Bench, serving

LIMITS = RouterLimits()


def fails(bench: Bench, times: int, error: str = "no database", partition: int = 0) -> None:
    """The partition is granted again and again, and the application raises each time."""
    for _ in range(times):
        bench.grant(partition, ME)
        bench.tick(LIMITS.backoff_ms_max)
        row = (partition, bench.table.epoch[partition])
        assert bench.orders().assign == [row]
        bench.worker_sends(WorkerInput(released=[row], errors={partition: error}))


def test_three_failed_starts_are_reported_with_the_last_error() -> None:
    bench = serving()
    fails(bench, 2)
    assert bench.router.assignment_failures() == {}
    fails(bench, 1, "still no database")
    ((partition, failure),) = bench.router.assignment_failures().items()
    assert (partition, failure.failures, failure.error) == (0, 3, "still no database")


def test_a_refusal_says_in_a_field_that_the_worker_is_its_cause() -> None:
    bench = serving()
    gate = bench.router._gate
    assert not gate.refusal(Reason.NO_WORKER, 0).worker_refuses
    fails(bench, 3)
    received = failure_from(detail_of(gate.refusal(Reason.NO_WORKER, 0)))
    assert received.worker_refuses


def taken(bench: Bench) -> None:
    bench.tick(LIMITS.backoff_ms_max)
    bench.serve(0)


def another_process(bench: Bench) -> None:
    bench.attach(WorkerId(10))


def long_ago(bench: Bench) -> None:
    bench.tick(LIMITS.failure_retention_ms)


@pytest.mark.parametrize("end", [taken, another_process, long_ago])
def test_a_reported_failure_is_cleared(end: object) -> None:
    bench = serving()
    fails(bench, 3)
    assert callable(end)
    end(bench)
    assert bench.router.assignment_failures() == {}


@pytest.mark.parametrize(("times", "still_reported"), [(2, [1]), (3, [])])
def test_the_start_of_a_reported_partition_clears_the_other_refusals(times, still_reported):
    bench = serving()
    fails(bench, 3, partition=1)
    fails(bench, times)
    taken(bench)
    assert [*bench.router.assignment_failures()] == still_reported


def test_releases_of_a_closing_worker_are_not_failures() -> None:
    bench = serving(RouterLimits(failures_before_moving=1))
    bench.grant(0, ME)
    assigned = bench.orders().assign
    bench.worker_sends(WorkerInput(closing=True))
    bench.worker_sends(WorkerInput(released=assigned))
    assert bench.router.assignment_failures() == {}


def test_restarting_a_worker_that_was_held_back_always_frees_it() -> None:
    bench = serving()
    for _ in range(4):
        fails(bench, 3)
        bench.router.detach_worker(WORKER, bench.now_ms)
        bench.attach()
        assert bench.router.assignment_failures() == {}
