"""Rules of the owner towards its worker: credits, handover, worker life."""

import pytest

from parti_shard.errors import MalformedFrameError, Reason
from parti_shard.ids import LogIndex, PartitionId, SessionId, WorkerId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput, WorkerResults
from parti_shard.messages.outboxes import destination_of
from parti_shard.owner.departure import Departure, Liveness
from tests.parti_shard.router_fakes import (
    ME,
    OTHER,
    THIRD,
    WORKER,
    Bench,
    forward,
    make_bench,
    payloads,
    serving,
    worker_ok,
)

SECOND = WorkerId(10)


# -- credits and fairness


def test_credits_bound_what_a_worker_has_and_results_give_them_back() -> None:
    bench = serving(credits_=2)
    bench.arrive(forward(b"a", b"b", b"c", epoch=1, first=1))
    first = bench.delivered()
    assert payloads(first) == [b"a", b"b"]
    assert bench.delivered() == []
    bench.worker_sends(worker_ok(first[0][0]))
    assert payloads(bench.delivered()) == [b"c"]


def test_a_slow_partition_never_holds_up_another() -> None:
    bench = serving(each=2)
    bench.serve(1)
    bench.arrive(forward(*[b"slow"] * 5, epoch=1, first=1))
    bench.arrive(forward(b"x", b"y", epoch=1, first=6, partition=1))
    assert payloads(bench.delivered()) == [b"slow", b"slow", b"x", b"y"]


def test_partitions_are_served_round_robin() -> None:
    bench = serving(RouterLimits(frame_items_max=20), each=100)
    bench.serve(1)
    bench.arrive(forward(*[b"0"] * 60, epoch=1, first=1))
    bench.arrive(forward(*[b"1"] * 60, epoch=1, first=61, partition=1))
    seen = [*payloads(bench.delivered()), *payloads(bench.delivered())]
    assert abs(seen.count(b"0") - seen.count(b"1")) <= 16
    assert len(seen) == 40


def test_deliveries_are_bounded_in_bytes() -> None:
    bench = serving(RouterLimits(frame_bytes_target=10))
    bench.serve(1)
    bench.arrive(forward(b"a" * 20, epoch=1, first=1))
    bench.arrive(forward(b"b", epoch=1, first=2, partition=1))
    assert payloads(bench.delivered()) == [b"a" * 20]
    assert destination_of("worker", WORKER) in bench.router.take_dirty()
    assert payloads(bench.delivered()) == [b"b"]


def test_large_messages_of_one_partition_do_not_share_a_frame() -> None:
    bench = serving(RouterLimits(frame_bytes_target=10))
    bench.arrive(forward(b"a" * 20, b"b" * 20, epoch=1, first=1))
    assert payloads(bench.delivered()) == [b"a" * 20]
    assert destination_of("worker", WORKER) in bench.router.take_dirty()
    assert payloads(bench.delivered()) == [b"b" * 20]


def test_a_worker_without_credits_is_refused() -> None:
    bench = make_bench()
    with pytest.raises(MalformedFrameError):
        bench.attach(credits_=0)


# -- handover


def test_a_revoke_shuts_the_gate_follows_the_deliveries_and_ends_with_the_release() -> None:
    bench = serving(RouterLimits(handover_ms=700))
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.revoke(0, OTHER)
    bench.now_ms += 100
    assert bench.orders().revoke == [(0, 1, 600)]
    assert bench.router.take_released() == []
    bench.worker_sends(WorkerInput(results=WorkerResults([delivery], [b"r"]), released=[(0, 1)]))
    assert bench.answers() == {1: "ok@1"}
    assert bench.router.take_released() == [(0, 1)]
    assert bench.router.take_released() == []


def test_a_worker_that_does_not_hand_over_in_time_is_cut_off() -> None:
    bench = serving(RouterLimits(handover_ms=100), credits_=1)
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.revoke(0, OTHER)
    bench.orders()
    bench.tick(99)
    assert bench.router.take_released() == []
    bench.tick(1)
    assert bench.answers() == {1: "WORKER_LOST/UNKNOWN"}
    assert bench.orders().cancel == [(0, 1)]
    assert bench.router.stats.handovers_cut_off == 1
    assert any("cut off" in line for line in bench.router.event_log(PartitionId(0)))
    bench.serve(1)
    bench.arrive(forward(b"x", epoch=1, first=2, partition=1))
    assert bench.delivered() == []  # the credit is still out
    bench.worker_sends(worker_ok(delivery))
    assert bench.router.stats.worker_results_late == 1
    assert bench.answers() == {}
    assert payloads(bench.delivered()) == [b"x"]


def test_the_release_of_an_epoch_that_was_cut_off_gives_its_credits_back() -> None:
    bench = serving(RouterLimits(handover_ms=100), credits_=1)
    bench.arrive(forward(b"a", epoch=1, first=1))
    bench.delivered()
    bench.revoke(0, OTHER)
    bench.tick(100)
    bench.answers()
    bench.serve(1)
    bench.arrive(forward(b"x", epoch=1, first=2, partition=1))
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    assert payloads(bench.delivered()) == [b"x"]
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    assert bench.router.stats.worker_frames_stale == 1


def test_a_new_epoch_for_the_same_member_cancels_the_old_one() -> None:
    bench = serving()
    bench.grant(0, ME)
    out = bench.orders()
    assert (out.assign, out.cancel) == ([(0, 2)], [(0, 1)])


def test_a_revoke_is_sent_once() -> None:
    bench = serving()
    bench.revoke(0, OTHER)
    assert len(bench.orders().revoke) == 1
    bench.changed(0)
    assert bench.orders().revoke == []


def test_an_epoch_the_worker_never_heard_of_is_released_at_once() -> None:
    bench = make_bench()
    bench.attach()
    bench.grant(0, ME)
    bench.revoke(0)
    assert bench.router.take_released() == [(0, 1)]
    out = bench.orders()
    assert (out.assign, out.revoke, out.cancel) == ([], [], [])


def test_without_a_worker_a_revoked_epoch_is_released_at_once() -> None:
    bench = make_bench()
    bench.grant(0, ME)
    bench.revoke(0)
    assert bench.router.take_released() == [(0, 1)]


def test_an_epoch_first_seen_when_it_is_revoked_is_released() -> None:
    bench = make_bench()
    bench.table.grant(0, ME)
    bench.revoke(0)
    assert bench.router.take_released() == [(0, 1)]


def test_an_assigned_epoch_is_handed_over_by_the_worker_even_before_it_started() -> None:
    bench = make_bench()
    bench.attach()
    bench.grant(0, ME)
    assert bench.orders().assign == [(0, 1)]
    bench.revoke(0)
    assert bench.router.take_released() == []
    assert [order[:2] for order in bench.orders().revoke] == [(0, 1)]
    bench.worker_sends(WorkerInput(started=[(0, 1)], released=[(0, 1)]))
    assert bench.router.take_released() == [(0, 1)]


def test_a_release_settles_what_the_worker_left_unanswered() -> None:
    bench = serving(credits_=1)
    bench.arrive(forward(b"a", epoch=1, first=1))
    bench.delivered()
    bench.revoke(0)
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    assert bench.answers() == {1: "WORKER_LOST/UNKNOWN"}
    bench.serve(1)
    bench.arrive(forward(b"x", epoch=1, first=2, partition=1))
    assert payloads(bench.delivered()) == [b"x"], "its credit came back"


def test_a_released_epoch_is_not_admitted_under_though_the_table_still_shows_it() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    bench.arrive(forward(b"a", epoch=1, first=1))
    assert bench.answers() == {1: "NOT_OWNER/NO"}
    assert bench.router.take_released() == [(0, 1)]
    bench.revoke(0)
    assert bench.router.take_released() == [(0, 1)]


def test_stale_reports_of_a_worker_are_counted() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(started=[(0, 1), (3, 9)], released=[(0, 7)]))
    assert bench.router.stats.worker_frames_stale == 3


def test_a_worker_that_starts_an_unsent_assignment_breaks_the_protocol() -> None:
    bench = make_bench()
    bench.attach()
    bench.grant(0, ME)
    with pytest.raises(MalformedFrameError):
        bench.worker_sends(WorkerInput(started=[(0, 1)]))


def cannot_take(bench: Bench) -> None:
    """Partition 0 is granted once more, and the worker gives it back as soon as it is asked."""
    bench.grant(0, ME)
    row = (0, bench.table.epoch[0])
    assert bench.orders().assign == [row]
    bench.worker_sends(WorkerInput(released=[row]))
    assert bench.router.take_released() == [row]


def test_a_worker_that_cannot_take_a_partition_is_asked_again_later_each_time() -> None:
    bench = serving(RouterLimits(backoff_ms_first=100, backoff_ms_max=300))
    cannot_take(bench)
    for backoff_ms in (100, 200, 300, 300):
        bench.grant(0, ME)
        row = (0, bench.table.epoch[0])
        bench.tick(backoff_ms - 1)
        assert bench.orders().assign == []
        bench.tick(1)
        assert bench.orders().assign == [row]
        bench.worker_sends(WorkerInput(released=[row]))
        assert bench.router.take_released() == [row]
    assert bench.router.stats.given_back == 5
    bench.tick(300)
    assert bench.serve(0) == 7
    cannot_take(bench)  # a successful start has reset the backoff
    bench.grant(0, ME)
    bench.tick(100)
    assert bench.orders().assign == [(0, 9)]


def test_what_one_worker_cannot_take_the_next_one_gets_at_once() -> None:
    bench = serving()
    cannot_take(bench)
    bench.grant(0, ME)
    bench.attach(SECOND)
    assert bench.orders(SECOND).assign == [(0, 3)]


def test_what_the_worker_cannot_take_can_be_moved_at_once() -> None:
    bench = serving()
    cannot_take(bench)
    bench.grant(0, ME)
    bench.revoke(0, OTHER)
    assert bench.router.take_released() == [(0, 3)]
    bench.tick(100)
    assert bench.orders().assign == []


# -- worker life


def test_a_lost_worker_leaves_unknown_what_it_had_and_comes_back_within_grace() -> None:
    bench = serving(RouterLimits(worker_grace_ms=1_000), each=1)
    bench.arrive(forward(b"a", b"b", epoch=1, first=1))
    bench.delivered()
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.check()
    assert bench.answers() == {1: "WORKER_LOST/UNKNOWN", 2: "NO_WORKER/NO"}
    bench.tick(999)
    assert bench.router.worker_ready
    assert bench.router.take_released() == []
    bench.attach(SECOND)
    assert bench.router.take_released() == [(0, 1)]
    assert bench.orders(SECOND).assign == []
    bench.grant(0, ME)
    assert bench.orders(SECOND).assign == [(0, 2)]


def test_after_the_grace_everything_is_released() -> None:
    bench = serving(RouterLimits(worker_grace_ms=1_000))
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.grant(1, ME)
    bench.tick(1_000)
    assert not bench.router.worker_ready
    assert sorted(bench.router.take_released()) == [(0, 1), (1, 1)]


@pytest.mark.parametrize("grace_ms", [1, 699, 700, 5_000])
@pytest.mark.parametrize("lease_ms", [700, 2_000, 10_000])
@pytest.mark.parametrize("overtime_ms", [0, 60_000])
@pytest.mark.parametrize("liveness", Liveness)
def test_only_a_worker_that_may_resume_keeps_its_partitions_until_its_lease_ends(
    grace_ms: int, lease_ms: int, overtime_ms: int, liveness: Liveness
) -> None:
    bench = serving(RouterLimits(worker_grace_ms=grace_ms))
    router, end_ms = bench.router, bench.now_ms + lease_ms
    session, from_ms = router._gate.session, end_ms if overtime_ms else 0
    router.set_lease(session, end_ms + overtime_ms, bench.now_ms, overtime_from_ms=from_ms)
    bench.orders()
    router.detach_worker(WORKER, bench.now_ms, Departure(liveness=liveness))
    router.set_lease(session, end_ms + 99_000, bench.now_ms)  # not the worker's copy
    bench.tick((grace_ms if liveness is Liveness.STOPPED else max(grace_ms, lease_ms)) - 1)
    assert (router.worker_ready, router.take_released()) == (True, [])
    bench.tick(1)
    assert (router.worker_ready, router.take_released()) == (False, [(0, 1)])


def dropped(lease_ms: int, liveness: Liveness = Liveness.SILENT) -> Bench:
    """Return an owner that has just detached a worker with this rest of a lease."""
    bench = serving(RouterLimits(worker_grace_ms=5_000))
    bench.lease(lease_ms)
    bench.orders()
    bench.router.detach_worker(WORKER, bench.now_ms, Departure(liveness=liveness))
    bench.lease()  # not the worker's copy
    return bench


def released_after_ms(bench: Bench) -> int:
    """Return the time until the release of partition 0, in steps of 100 ms."""
    began_ms = bench.now_ms
    while not (released := bench.router.take_released()):
        assert bench.now_ms - began_ms < 100_000
        bench.tick(100)
    assert released == [(0, 1)]
    return bench.now_ms - began_ms


@pytest.mark.parametrize("lease_ms", [500, 2_000, 14_000])
@pytest.mark.parametrize("move", [Bench.announce, Bench.revoke])
@pytest.mark.parametrize("liveness", Liveness)
def test_a_move_after_the_drop_waits_for_the_lease_and_not_for_the_grace(liveness, move, lease_ms):
    bench = dropped(lease_ms, liveness)
    bench.tick(500)
    move(bench, 0, OTHER)
    assert released_after_ms(bench) == (0 if liveness is Liveness.STOPPED else lease_ms - 500)


def test_a_move_waits_for_a_lease_that_outlasts_its_deadline():
    bench = dropped(60_000)
    bench.revoke(0, OTHER)
    assert released_after_ms(bench) == 60_000


def test_a_waiting_move_of_an_earlier_worker_does_not_release_the_next_ones_epoch():
    bench = dropped(2_000)
    bench.announce(0, OTHER)
    bench.attach(SECOND)
    bench.grant(0, ME)
    assert bench.orders(SECOND).assign == [(0, 2)]
    bench.router.detach_worker(SECOND, bench.now_ms, Departure(liveness=Liveness.SILENT))
    bench.tick(2_000)
    assert bench.router.take_released() == []


def test_a_waiting_move_does_not_release_a_later_epoch():
    bench = dropped(2_000)
    bench.announce(0, OTHER)
    bench.grant(0, ME)
    bench.tick(2_000)
    assert bench.router.take_released() == []


def test_a_new_worker_cuts_off_the_old_one_and_gets_new_epochs_only() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=1, first=1))
    ((delivery, _),) = bench.delivered()
    bench.attach(SECOND)
    assert bench.answers() == {1: "WORKER_LOST/UNKNOWN"}
    last = bench.orders(WORKER)
    assert (last.closed, last.closed_reason) == ("replaced by w10", Reason.CONFLICT)
    assert bench.router.take_worker(WORKER, bench.now_ms) is None
    bench.worker_sends(worker_ok(delivery), WORKER)
    assert bench.answers() == {}
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert bench.router.take_released() == [(0, 1)]
    assert bench.router.worker_ready


def test_a_worker_that_is_replaced_is_lost_unless_it_was_about_to_go() -> None:
    bench = serving()
    bench.attach(SECOND)
    assert bench.router.stats.workers_lost == 1
    bench.worker_sends(WorkerInput(closing=True), SECOND)
    bench.attach(WorkerId(11))
    assert bench.router.stats.workers_lost == 1


def test_an_epoch_never_assigned_goes_to_the_next_worker_as_it_is() -> None:
    bench = make_bench()
    bench.attach()
    bench.grant(0, ME)
    bench.attach(SECOND)
    assert bench.router.take_released() == []
    assert bench.orders(SECOND).assign == [(0, 1)]


def test_the_first_worker_gets_what_was_granted_before() -> None:
    bench = make_bench()
    assert not bench.router.worker_ready
    bench.grant(0, ME)
    bench.attach()
    assert bench.router.worker_ready
    assert bench.orders().assign == [(0, 1)]


def test_a_closing_worker_is_disconnected_when_nothing_is_assigned() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(closing=True))
    assert not bench.router.worker_ready
    assert bench.orders().closed == ""
    bench.grant(1, ME)
    assert bench.orders().assign == []
    bench.revoke(0, OTHER)
    bench.orders()
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    last = bench.orders()
    assert (last.closed, last.closed_reason) == ("drained", Reason.DRAINING)
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert not bench.router.worker_ready
    assert bench.router.stats.workers_lost == 0


def test_a_closing_worker_that_leaves_early_gets_no_grace() -> None:
    bench = serving()
    bench.worker_sends(WorkerInput(closing=True))
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert bench.router.take_released() == [(0, 1)]


def test_grace_ends_with_the_next_worker() -> None:
    bench = serving()
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.attach(SECOND)
    bench.worker_sends(WorkerInput(closing=True), SECOND)
    bench.router.detach_worker(SECOND, bench.now_ms)
    assert not bench.router.worker_ready


def test_a_member_that_stops_admitting_is_not_ready() -> None:
    bench = serving()
    assert bench.router.worker_ready
    bench.router.stop_admitting(bench.now_ms)
    assert not bench.router.worker_ready


def test_a_worker_that_leaves_during_a_handover_releases_it() -> None:
    bench = serving()
    bench.revoke(0, OTHER)
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.check()
    assert bench.router.take_released() == [(0, 1)]


def test_a_new_session_ends_all_epochs_of_the_old_one() -> None:
    bench = serving()
    bench.lease(member_session=101)
    assert bench.orders().cancel == [(0, 1)]
    assert bench.router.take_released() == []
    bench.table.members[ME].session = SessionId(101)
    bench.grant(0, ME)
    assert bench.orders().assign == [(0, 2)]


def test_an_epoch_cut_off_with_its_session_does_not_come_back_with_it() -> None:
    """The worker has received a cancel for it."""
    bench = serving()
    bench.lease(member_session=0)
    bench.lease()
    bench.arrive(forward(b"a", epoch=1, first=1))
    assert bench.answers() == {1: "NOT_OWNER/NO"}
    assert bench.router.take_released() == [(0, 1)]


def test_grants_that_precede_the_lease_of_their_session_are_found() -> None:
    bench = make_bench()
    bench.attach()
    bench.table.members[ME].session = SessionId(101)
    bench.grant(0, ME)
    assert bench.orders().assign == []
    bench.lease(member_session=101)
    assert bench.orders().assign == [(0, 1)]


def test_only_the_newest_lease_is_sent_to_the_worker_and_only_once() -> None:
    bench = make_bench()
    bench.attach()
    assert bench.orders().lease_until_ms == 1_001_000
    assert bench.router.take_worker(WORKER, bench.now_ms) is None
    bench.now_ms += 10
    bench.lease()
    bench.now_ms += 10
    bench.lease()
    assert destination_of("worker", WORKER) in bench.router.take_dirty()
    assert bench.orders().lease_until_ms == 1_001_020


def test_admissions_in_overtime_are_counted() -> None:
    bench = serving()
    end_ms = bench.now_ms + 100
    session = SessionId(100)
    bench.router.set_lease(session, end_ms, bench.now_ms, overtime_from_ms=bench.now_ms + 1)
    bench.arrive(forward(b"a", epoch=1, first=1))
    bench.delivered()
    bench.now_ms += 1
    bench.arrive(forward(b"b", epoch=1, first=2))
    bench.delivered()
    assert (bench.router.stats.admitted, bench.router.stats.admitted_overtime) == (2, 1)


def test_many_assignments_come_in_several_frames() -> None:
    bench = make_bench(RouterLimits(frame_items_max=3))
    bench.attach()
    for partition in range(4):
        bench.grant(partition, ME)
    assert len(bench.orders().assign) == 3
    assert destination_of("worker", WORKER) in bench.router.take_dirty()
    assert len(bench.orders().assign) == 1


def test_a_detached_worker_gets_nothing_and_its_frames_are_ignored() -> None:
    bench = serving()
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert bench.router.take_worker(WORKER, bench.now_ms) is None
    bench.worker_sends(worker_ok(1))
    assert bench.router.stats.worker_frames_stale == 1


def test_event_logs_are_bounded() -> None:
    bench = make_bench()
    for _ in range(50):
        bench.grant(0, ME)
        bench.grant(0, THIRD)
    lines = bench.router.event_log(PartitionId(0))
    assert len(lines) == 32
    assert "epoch 99" in lines[-1]
    assert bench.table.applied_index == LogIndex(101)
