"""The router names the answers that a worker owes, without flooding the log."""

import pytest

from parti_shard.messages.batches import WorkerInput
from parti_shard.owner.missing_answers import (
    NOT_RELEASED,
    NOT_STARTED,
    REPORT_EVERY_MS,
    START_MS,
    UNKNOWN_IDS,
)
from tests.parti_shard.router_fakes import ME, OTHER, send, serving, worker_ok


def reports(bench, during_ms, each_second=lambda: None):
    """Let time pass, and return each report as its text and its partitions."""
    found = []
    for _ in range(during_ms // 1_000):
        each_second()
        bench.tick(1_000)
        for text, targets in bench.router.incidents.items():
            found.append((text.removeprefix("the worker "), [each for each, _ in targets]))
        bench.router.incidents.clear()
    return found


def test_a_partition_that_is_not_started_is_named_until_it_starts():
    bench = serving()
    bench.grant(3, ME)
    [assigned] = bench.orders().assign
    assert reports(bench, START_MS) == []
    assert reports(bench, 2 * REPORT_EVERY_MS) == [(NOT_STARTED, [3])] * 2
    assert [bench.router.missing_answer(each) for each in (0, 3)] == ["", NOT_STARTED]
    bench.worker_sends(WorkerInput(started=[assigned]))
    assert reports(bench, 2 * REPORT_EVERY_MS) == []
    assert not bench.router.missing_answer(3)


def test_a_partition_that_is_not_released_is_named_until_a_handover_succeeds():
    bench = serving()
    bench.revoke(0, OTHER)
    assert bench.orders().revoke
    assert reports(bench, 2 * REPORT_EVERY_MS) == [(NOT_RELEASED, [0])]
    assert bench.router.missing_answer(0) == NOT_RELEASED
    bench.table.free(0)
    bench.changed(0)
    epoch = bench.serve(0)
    bench.revoke(0, OTHER)
    bench.orders()
    bench.worker_sends(WorkerInput(released=[(0, epoch)]))
    assert reports(bench, 2 * REPORT_EVERY_MS) == []
    assert not bench.router.missing_answer(0)


@pytest.mark.parametrize("wrong_id", [0, 1, 99], ids=["unset", "answered before", "never given"])
def test_results_of_unknown_ids_are_reported_once_a_minute(wrong_id):
    bench = serving()
    bench.send(send(b"a"))
    bench.delivered()
    bench.worker_sends(worker_ok(1))
    assert reports(bench, 2_000) == []
    found = reports(bench, 2 * REPORT_EVERY_MS, lambda: bench.worker_sends(worker_ok(wrong_id)))
    assert found == [(UNKNOWN_IDS, [])] * 2


def test_a_late_result_of_a_released_epoch_is_not_reported():
    bench = serving()
    bench.send(send(b"a"))
    bench.delivered()
    bench.worker_sends(WorkerInput(released=[(0, bench.table.epoch[0])]))
    bench.worker_sends(worker_ok(1))
    assert reports(bench, 2_000) == []
