"""Which partitions stay at the member after its worker's death, and how they are tried again."""

import pytest

from parti_shard.errors import Reason
from parti_shard.ids import PartitionId
from parti_shard.levels import SUSPECTS_LEVEL
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput
from parti_shard.owner.departure import Departure, Liveness
from parti_shard.state_machine.commands import Cause
from parti_sidecar.rpc.status import detail_of, failure_from
from tests.parti_shard.router_fakes import (
    CLIENT,
    ME,
    OTHER,
    WORKER,
    Bench,
    failed,
    forward,
    linked,
    make_bench,
    send,
)

LIMITS = RouterLimits()


def with_old_partition(limits=None, *, has_background_work=False) -> Bench:
    """Return a member whose worker has long served partition 0."""
    bench = make_bench(limits)
    bench.router.attach_worker(
        WORKER, "w", 100, 10, bench.now_ms, has_background_work=has_background_work
    )
    bench.serve(0)
    bench.tick(LIMITS.suspect_ms)
    return bench


def suspects(bench: Bench) -> dict[int, str]:
    return {each.partition: each.activity.name for each in bench.router.suspects(bench.now_ms)}


def released(bench: Bench) -> list[int]:
    return sorted(partition for partition, _ in bench.router.take_released())


def dies(bench: Bench, **departure) -> None:
    bench.router.detach_worker(WORKER, bench.now_ms, Departure(**departure))
    bench.check()


def restarts(bench: Bench) -> None:
    """Attach the next worker, and grant the released suspects again, as the leader does."""
    bench.router.take_released()
    bench.attach()
    for partition in released(bench):
        bench.table.causes[partition] = Cause.WORKER_REPLACED
        bench.grant(partition, ME)


def assigned(bench: Bench) -> list[int]:
    return [partition for partition, _ in bench.orders().assign]


def starts(bench: Bench, partition: int) -> None:
    bench.worker_sends(WorkerInput(started=[(partition, bench.table.epoch[partition])]))


def loading(bench: Bench, *partitions: int) -> None:
    for partition in partitions or (1,):
        bench.grant(partition, ME)
    assert assigned(bench)


def answering(bench: Bench, partition: int = 1) -> None:
    if bench.table.owner[partition] != ME:
        bench.serve(partition)
    bench.send(send(b"x", partition=partition, first=bench.now_ms + partition))
    assert bench.delivered()


def preparing(bench: Bench) -> None:
    bench.router.warm.describe_worker("", prepares=True)
    bench.grant(1, OTHER)
    bench.announce(1, ME)
    bench.router.warm.prepare(PartitionId(1), bench.table.applied_index, lambda: None)
    assert bench.orders().prepare


def inherited(bench: Bench, partition: int = 1) -> None:
    bench.table.causes[partition] = Cause.NO_WORKER
    bench.serve(partition)


def broken_off(bench: Bench) -> None:
    bench.serve(1)
    bench.router.worker_broke_off(WORKER, [0, 1, 2, 99], bench.now_ms)


def failed_to_start(bench: Bench) -> None:
    loading(bench)
    bench.worker_sends(WorkerInput(released=[(1, 1)]))
    assert released(bench) == [1]


def confined() -> Bench:
    bench = with_old_partition()
    loading(bench)
    dies(bench)
    restarts(bench)
    assert assigned(bench) == [1]
    dies(bench)
    return bench


def is_confined(bench: Bench) -> bool:
    return any(each.is_confined for each in bench.router.suspects(bench.now_ms))


@pytest.mark.parametrize(
    ("cause", "activity"),
    [
        (loading, "LOADING"),
        (failed_to_start, "LOADING"),
        (preparing, "PREPARING"),
        (answering, "ANSWERING"),
        (broken_off, "ANSWERING"),
        (inherited, "RUNNING"),
    ],
)
def test_a_suspect_stays_and_the_other_partitions_are_released_immediately(cause, activity):
    bench = with_old_partition()
    cause(bench)
    answering(bench, 0)
    dies(bench)
    assert (suspects(bench), released(bench)) == ({1: activity}, [0])
    assert not bench.router.worker_ready


@pytest.mark.parametrize("cause", [answering, broken_off, inherited])
def test_a_partition_that_has_been_served_for_a_while_is_no_suspect(cause):
    bench = with_old_partition()
    cause(bench)
    bench.tick(LIMITS.suspect_ms)
    dies(bench)
    assert (suspects(bench), released(bench)) == ({}, [0, 1])


def test_an_idle_young_partition_and_an_unsent_assignment_are_no_suspects():
    bench = with_old_partition(has_background_work=True)
    bench.serve(1)
    bench.grant(2, ME)
    dies(bench)
    assert (suspects(bench), released(bench)) == ({}, [0, 1, 2])


@pytest.mark.parametrize("has_background_work", [False, True])
def test_a_message_does_not_clear_the_other_partitions_of_a_worker_with_reminders(
    has_background_work,
):
    bench = with_old_partition(has_background_work=has_background_work)
    inherited(bench, 1)
    answering(bench, 2)
    dies(bench)
    assert list(suspects(bench)) == ([2, 1] if has_background_work else [2])


def test_messages_at_a_frozen_worker_count_only_for_partitions_from_another_death():
    bench = with_old_partition()
    inherited(bench, 1)
    answering(bench, 1)
    answering(bench, 2)
    bench.router.worker_silent(WORKER, bench.now_ms + 15_000, bench.now_ms)
    bench.tick(15_000)
    dies(bench, liveness=Liveness.SILENT)
    assert suspects(bench) == {1: "ANSWERING"}


@pytest.mark.parametrize("was_away", [False, True])
def test_a_partition_that_its_worker_gives_back_and_resumes_keeps_its_age(was_away):
    bench = with_old_partition()
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    bench.tick(LIMITS.backoff_ms_first)
    if was_away:
        bench.grant(0, OTHER)
    bench.table.causes[0] = Cause.WORKER_REPLACED
    bench.serve(0)
    answering(bench, 0)
    dies(bench, liveness=Liveness.UNKNOWN)
    assert list(suspects(bench)) == [0] * was_away


def closes(bench: Bench) -> None:
    bench.worker_sends(WorkerInput(closing=True))


def declines(bench: Bench) -> None:
    dies(bench, declined=True)


def is_unhealthy(bench: Bench) -> None:
    bench.router._owner.revoke_all(bench.now_ms)


def moves(bench: Bench) -> None:
    bench.grant(1, OTHER)


def survives_it(bench: Bench) -> None:
    for _ in range(LIMITS.failures_before_moving):
        assert is_confined(bench)
        bench.worker_sends(WorkerInput(released=[(1, bench.table.epoch[1])]))
        bench.grant(1, ME)
        bench.tick(LIMITS.backoff_ms_max)
        assert assigned(bench) == [1]


def serves_it(bench: Bench) -> None:
    starts(bench, 1)
    bench.tick(LIMITS.suspect_ms - 1)
    assert is_confined(bench)
    bench.tick(1)


@pytest.mark.parametrize("end", [closes, declines, is_unhealthy, moves, survives_it, serves_it])
def test_a_confinement_ends(end):
    bench = confined()
    restarts(bench)
    assert assigned(bench) == [1]
    end(bench)
    assert (suspects(bench), bench.router.confined()) == ({}, {})


@pytest.mark.parametrize(
    ("grace_ms", "waited_ms"), [(0, 30_000), (5_000, 30_000), (60_000, 60_000)]
)
def test_suspects_leave_if_no_worker_returns(grace_ms, waited_ms):
    bench = with_old_partition(RouterLimits(worker_grace_ms=grace_ms))
    loading(bench)
    dies(bench)
    bench.tick(waited_ms - 1)
    assert 1 not in released(bench)
    bench.tick(1)
    assert 1 in released(bench)
    assert suspects(bench) == {}


@pytest.mark.parametrize("returns", [False, True])
def test_a_worker_that_returns_within_its_grace_is_spared_the_first_suspicion(returns):
    bench = with_old_partition(RouterLimits(worker_grace_ms=1_000))
    loading(bench)
    dies(bench)
    bench.tick(999 if returns else 1_000)
    restarts(bench)
    assert list(suspects(bench)) == ([] if returns else [1])
    assert sorted(assigned(bench)) == ([0, 1] if returns else [1])
    dies(bench)
    assert (list(suspects(bench)), is_confined(bench)) == ([1], True)


def test_a_member_that_awaits_its_worker_releases_a_late_grant():
    bench = confined()
    bench.router.take_released()
    bench.grant(2, ME)
    bench.tick()
    assert released(bench) == [2]


def test_suspects_start_one_at_a_time_and_a_second_death_clears_the_others():
    bench = with_old_partition()
    loading(bench, 1, 2, 3)
    dies(bench)
    restarts(bench)
    assert assigned(bench) == [1]
    assert bench.router.partitions_starting() == 3
    bench.tick(5_000)
    assert assigned(bench) == []
    starts(bench, 1)
    bench.tick(249)
    assert assigned(bench) == []
    bench.tick(1)
    assert assigned(bench) == [2]
    dies(bench)
    assert (suspects(bench), released(bench)) == ({2: "LOADING"}, [1, 3])
    assert is_confined(bench)


def test_slow_loads_delay_no_suspect_by_more_than_the_wait():
    bench = with_old_partition()
    loading(bench, 1, 2, 3)
    dies(bench)
    restarts(bench)
    assert assigned(bench) == [1]
    bench.tick(LIMITS.suspect_wait_ms)
    assert assigned(bench) == [2, 3]


def test_without_evidence_the_last_started_suspect_is_tried_first_and_for_longer():
    bench = with_old_partition()
    for partition in (3, 2, 1):
        inherited(bench, partition)
        bench.tick()
    dies(bench)
    restarts(bench)
    for partition in (1, 2):
        assert assigned(bench) == [partition]
        starts(bench, partition)
        bench.tick(250 if partition == 1 else 100)
    dies(bench)
    assert (list(suspects(bench)), released(bench), is_confined(bench)) == ([2, 1], [3], False)
    restarts(bench)
    assert assigned(bench) == [2]
    starts(bench, 2)
    bench.tick(9_000)
    assert assigned(bench) == []
    dies(bench)
    assert (list(suspects(bench)), is_confined(bench)) == ([2], True)


def test_a_worker_that_dies_without_a_cause_confines_no_partition_that_was_served_before():
    """As in a release whose workers crash after some seconds."""
    bench = with_old_partition(has_background_work=True)
    answering(bench)
    dies(bench)
    restarts(bench)
    assert assigned(bench) == [1]
    starts(bench, 1)
    dies(bench)
    assert (suspects(bench), released(bench)) == ({}, [1])


def retries(bench: Bench, *partitions: int) -> None:
    bench.worker_sends(WorkerInput(retrying=frozenset(partitions)))


def test_a_postponed_retry_confines_its_partition_at_each_death():
    bench = with_old_partition(has_background_work=True)
    for _ in range(2):
        inherited(bench, 1)
        answering(bench, 2)
        retries(bench, 0)
        dies(bench)
        assert (suspects(bench), released(bench)) == ({0: "RETRYING"}, [1, 2])
        bench.grant(1, OTHER)
        bench.grant(2, OTHER)
        bench.tick(2 * LIMITS.suspect_wait_ms)
        assert (released(bench), is_confined(bench)) == ([], True)
        restarts(bench)
        assert assigned(bench) == [0]
        starts(bench, 0)
        bench.tick(LIMITS.suspect_ms)
        assert suspects(bench) == {}


def test_a_retry_clears_the_suspects_that_were_only_started():
    bench = with_old_partition()
    for partition in (1, 2):
        inherited(bench, partition)
    dies(bench)
    restarts(bench)
    bench.router._owner.current.has_background_work = True
    for partition in (1, 2):
        assert assigned(bench) == [partition]
        starts(bench, partition)
        bench.tick(1_000)
    retries(bench, 1)
    dies(bench)
    assert (suspects(bench), released(bench), is_confined(bench)) == ({1: "RETRYING"}, [2], True)


def test_a_retry_that_has_ended_or_is_not_held_is_no_evidence():
    bench = with_old_partition(has_background_work=True)
    retries(bench, 0)
    retries(bench, 1, 99)
    dies(bench)
    assert (suspects(bench), released(bench)) == ({}, [0])


@pytest.mark.parametrize(
    ("broken", "later_ms", "is_cause"),
    [([0], 50, True), ([], 50, False), ([0], LIMITS.suspect_ms, False)],
)
def test_a_retry_fails_before_its_application_is_known_to_have_died(broken, later_ms, is_cause):
    bench = with_old_partition(has_background_work=True)
    retries(bench, 0)
    bench.tick(LIMITS.suspect_ms)
    retries(bench)
    bench.tick(later_ms)
    bench.router.worker_broke_off(WORKER, broken, bench.now_ms)
    bench.router.worker_crashed(WORKER, bench.now_ms)
    assert is_confined(bench) is is_cause


def test_a_retry_does_not_clear_a_suspect_that_was_at_work():
    bench = confined()
    restarts(bench)
    assert assigned(bench) == [1]
    bench.serve(2)
    retries(bench, 2)
    dies(bench)
    assert (suspects(bench), is_confined(bench)) == ({2: "RETRYING", 1: "LOADING"}, False)


def test_a_retry_is_reported_as_a_repeated_death_during_a_grace():
    bench = with_old_partition(RouterLimits(worker_grace_ms=1_000))
    retries(bench, 0)
    dies(bench)
    assert is_confined(bench)


def test_a_confined_partition_stays_and_its_messages_fail_until_it_has_started():
    bench = confined()
    bench.router.take_released()
    bench.tick(100 * LIMITS.suspect_wait_ms // 10)
    assert (released(bench), is_confined(bench)) == ([], True)
    for first, step in ((1, lambda: None), (3, lambda: (restarts(bench), assigned(bench)))):
        step()
        for number in (first, first + 1):  # the first refusal does not fence the stream
            bench.arrive(forward(b"x", epoch=bench.table.epoch[1], first=number, partition=1))
            assert bench.answers() == {number: "NO_WORKER/NO"}
        bench.send(send(b"x", partition=1, first=first))
        (failure,) = bench.router.take_client(CLIENT).failures.values()
        assert (failure.reason, failure.retry_after_ms) == (Reason.NO_WORKER, 30_000)
        assert all(text in failure.message for text in ("1 is confined", "loaded", "parti move"))
    starts(bench, 1)
    answering(bench)


def test_another_member_passes_the_failure_on_instead_of_parking_the_message():
    refusal = confined().router._gate.refusal(Reason.NO_WORKER, PartitionId(1))
    origin = linked()
    origin.send(send(b"x"))
    ((number, _),) = origin.forwarded()
    origin.results(failed(number, failure=failure_from(detail_of(refusal))))
    assert origin.outcomes() == {1: "NO_WORKER/NO"}


def test_the_messages_of_other_suspects_wait():
    bench = with_old_partition()
    loading(bench)
    dies(bench)
    bench.send(send(b"x", partition=1))
    assert bench.outcomes() == {}


def test_a_member_that_serves_everything_still_confines_only_its_suspect():
    bench = confined()
    restarts(bench)
    loading(bench, 0, 2)
    dies(bench)
    assert (suspects(bench), is_confined(bench)) == ({1: "LOADING"}, True)


def test_the_parts_of_a_split_suspect_are_suspects():
    bench = confined()
    bench.table.split(8)
    bench.table.grant(1, ME)
    (child,) = bench.table.splits.divide(1, bench.table.epoch[1])
    bench.table.epoch[child] = bench.table.epoch[1] - 1
    bench.table.grant(child, ME)
    bench.changed(1, child)
    assert (list(suspects(bench)), is_confined(bench)) == ([1, 5], False)


def test_a_withdrawn_move_ends_the_suspicion_of_a_preparation():
    bench = with_old_partition()
    preparing(bench)
    dies(bench)
    bench.announce(1, 0)
    assert suspects(bench) == {}


def test_a_worker_whose_application_has_died_is_made_to_release_everything():
    bench = with_old_partition(has_background_work=True)
    inherited(bench, 3)
    broken_off(bench)
    for _ in range(2):
        bench.router.worker_crashed(WORKER, bench.now_ms)
    rows = [row[:2] for row in bench.orders().revoke]
    bench.worker_sends(WorkerInput(released=rows, closing=True))
    dies(bench)
    assert (suspects(bench), released(bench)) == ({1: "ANSWERING"}, [0, 1, 3])
    assert not is_confined(bench)


@pytest.mark.parametrize("has_crashed", [False, True])
def test_only_the_partitions_of_a_dead_application_do_not_wait_for_the_leaders_moves(has_crashed):
    bench = with_old_partition()
    if has_crashed:
        bench.router.worker_crashed(WORKER, bench.now_ms)
    bench.worker_sends(WorkerInput(closing=True))
    assert [row[0] for row in bench.orders().revoke] == [0] * has_crashed
    assert (suspects(bench), released(bench), bench.router.worker_ready) == ({}, [], False)


@pytest.mark.parametrize(("grace_ms", "waited_ms"), [(0, 5_000), (700, 700)])
def test_below_level_7_nothing_is_suspect_and_the_grace_stays(grace_ms, waited_ms):
    bench = with_old_partition(RouterLimits(worker_grace_ms=grace_ms))
    bench.table.level = SUSPECTS_LEVEL - 1
    loading(bench)
    dies(bench)
    bench.tick(waited_ms - 1)
    assert (suspects(bench), released(bench), bench.router.worker_ready) == ({}, [], True)
    bench.tick(1)
    assert released(bench) == [0, 1]
