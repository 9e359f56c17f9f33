"""The load that an owner reports to the leader and exports as a rate."""

import math

import pytest

from parti_shard.errors import MalformedFrameError
from parti_shard.messages.batches import WorkerInput, WorkerLoad
from parti_shard.state_machine.policy import LoadBy, Policy
from tests.parti_shard.router_fakes import Bench, forward, serving, worker_ok


def measuring(load_by: LoadBy, *, load_aware: bool = True) -> Bench:
    bench = serving()
    bench.table.policy = Policy(load_aware=load_aware, load_by=load_by)
    return bench


def work(bench: Bench, number: int) -> None:
    """Handle one message that takes 2.5 s and is charged 7."""
    bench.arrive(forward(b"m", epoch=1, first=number))
    bench.worker_sends(worker_ok(*(delivery for delivery, _ in bench.delivered())))
    bench.worker_sends(WorkerInput(load=WorkerLoad([0], [2.5], [7.0])))


def test_messages_that_the_worker_reports_count_like_admitted_ones() -> None:
    bench = measuring(LoadBy.MESSAGES)
    work(bench, 1)
    bench.worker_sends(WorkerInput(load=WorkerLoad([0, 99], messages=[4, 5])))
    assert bench.router.report(load_aware=True) == {0: 5}


@pytest.mark.parametrize(
    ("load_by", "load"), [(LoadBy.MESSAGES, 1), (LoadBy.TIME, 2_500), (LoadBy.CHARGES, 7)]
)
def test_the_policy_selects_what_is_reported(load_by: LoadBy, load: int) -> None:
    bench = measuring(load_by)
    work(bench, 1)
    assert bench.router.report(load_aware=True) == {0: load}
    assert bench.router.report(load_aware=True) == {}


def test_fractions_are_carried_over_and_no_zero_is_reported() -> None:
    bench, reports = measuring(LoadBy.CHARGES), []
    for _ in range(4):
        bench.worker_sends(WorkerInput(load=WorkerLoad([0, 99], charges=[0.75, 5.0])))
        reports.append(bench.router.report(load_aware=True))
    assert reports == [{}, {0: 1}, {0: 1}, {0: 1}]


@pytest.mark.parametrize(
    ("load_by", "rate"), [(LoadBy.MESSAGES, 1), (LoadBy.TIME, 2.5), (LoadBy.CHARGES, 7)]
)
def test_the_rate_follows_the_recent_load_also_without_load_aware(
    load_by: LoadBy, rate: float
) -> None:
    bench = measuring(load_by, load_aware=False)
    assert bench.router.load_per_second() == 0
    for number in range(1, 30):
        work(bench, number)
        bench.tick(1_000)
    assert bench.router.load_per_second() == pytest.approx(rate)
    for _ in range(15):
        bench.tick(1_000)
    assert bench.router.load_per_second() == 0


@pytest.mark.parametrize(
    ("report", "words"),
    [
        (WorkerLoad([0, 1], [1.0]), "seconds has 1 values"),
        (WorkerLoad([0], [-1.0]), "-1.0"),
        (WorkerLoad([0], charges=[math.nan]), "nan"),
        (WorkerLoad([0], charges=[math.inf]), "inf"),
    ],
)
def test_an_invalid_report_is_refused(report: WorkerLoad, words: str) -> None:
    with pytest.raises(MalformedFrameError, match=words):
        serving().worker_sends(WorkerInput(load=report))
