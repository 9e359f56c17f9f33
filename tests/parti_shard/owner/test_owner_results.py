"""How the owner handles its worker's results and failures."""

import pytest

from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import LogIndex
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput, WorkerResults
from tests.parti_shard.router_fakes import (
    INBOUND,
    ME,
    OTHER,
    forward,
    payloads,
    serving,
    worker_failed,
    worker_ok,
)


@pytest.mark.parametrize(
    ("failure", "outcome"),
    [
        (Failure(Reason.HANDLER_FAILED, Executed.YES, "boom"), "HANDLER_FAILED/YES"),
        (Failure(Reason.DEADLINE_EXCEEDED, Executed.NO), "DEADLINE_EXCEEDED/NO"),
        (Failure(Reason.NOT_OWNER, Executed.NO), "HANDLER_FAILED/YES"),
        (Failure(Reason.HANDLER_FAILED, Executed.NO), "HANDLER_FAILED/YES"),
        (Failure(Reason.INVALID_ARGUMENT, Executed.NO), "INVALID_ARGUMENT/NO"),
        (Failure(Reason.LEASE_EXPIRED, Executed.YES), "HANDLER_FAILED/YES"),
        (Failure(Reason.OK, Executed.YES), "HANDLER_FAILED/YES"),
        (Failure(Reason.NOT_OWNER, Executed.UNKNOWN), "HANDLER_FAILED/UNKNOWN"),
        (Failure(Reason.OWNER_LOST, Executed.UNKNOWN), "HANDLER_FAILED/UNKNOWN"),
    ],
)
def test_a_worker_may_report_only_certain_reasons(failure: Failure, outcome: str) -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.worker_sends(worker_failed(delivery, failure=failure))
    assert bench.answers() == {1: outcome}


def test_the_partition_count_in_a_workers_refusal_reaches_the_origin() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    refusal = Failure(Reason.INVALID_ARGUMENT, partitions=8)
    bench.worker_sends(worker_failed(delivery, failure=refusal))
    assert bench.router.take_inbound(INBOUND).failures == {0: refusal}


def test_a_worker_may_report_owner_lost_for_an_ended_epoch() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.grant(0, ME)
    bench.worker_sends(
        worker_failed(delivery, failure=Failure(Reason.OWNER_LOST, Executed.UNKNOWN))
    )
    assert bench.answers() == {1: "OWNER_LOST/UNKNOWN"}


def test_a_workers_failure_is_truncated_and_stripped_of_its_table_index() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    reported = Failure(Reason.STALE_EPOCH, Executed.NO, "x" * 5_000, table_index=LogIndex(1 << 40))
    bench.worker_sends(worker_failed(delivery, failure=reported))
    batch = bench.router.take_inbound(INBOUND)
    assert batch is not None
    assert batch.failures == {0: Failure(Reason.STALE_EPOCH, Executed.NO, "x" * 1_000)}


def test_a_result_over_the_limit_is_a_failure_of_what_ran() -> None:
    bench = serving(RouterLimits(payload_bytes_max=4))
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.worker_sends(worker_ok(delivery, payload=b"large"))
    assert bench.answers() == {1: "PAYLOAD_TOO_LARGE/YES"}


def test_results_of_unknown_deliveries_are_counted_and_harmless() -> None:
    bench = serving()
    bench.worker_sends(worker_ok(99))
    assert bench.router.stats.worker_results_late == 1


def test_malformed_results_end_the_workers_stream() -> None:
    bench = serving()
    with pytest.raises(MalformedFrameError):
        bench.worker_sends(WorkerInput(results=WorkerResults([1], [])))


def test_a_late_result_of_an_ended_epoch_still_carries_that_epoch() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.grant(0, OTHER)
    assert bench.orders().cancel == [(0, 1)]
    bench.worker_sends(worker_ok(delivery))
    assert bench.answers() == {1: "ok@1"}


def test_a_late_result_does_not_count_for_the_next_epoch() -> None:
    bench = serving(each=1)
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.serve(0)
    bench.arrive(forward(b"b", b"c", epoch=2, first=2))
    assert payloads(bench.delivered()) == [b"b"]
    bench.worker_sends(worker_ok(delivery))
    assert bench.delivered() == []
