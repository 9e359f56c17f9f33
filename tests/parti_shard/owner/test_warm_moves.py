"""An announced move waits for its target to prepare, and is paced by the size of its memory."""

from parti_shard.ids import NO_MEMBER, LogIndex, MemberId, PartitionId, WorkerId
from parti_shard.messages.batches import MemoryPiece, WorkerInput
from parti_shard.owner.preparations import CALLS_MAX
from parti_shard.owner.warm_moves import PACE_BYTES
from tests.parti_shard.router_fakes import ME, OTHER, THIRD, Bench, make_bench


def announce(bench: Bench, target: MemberId, *partitions: int) -> None:
    bench.table.applied_index = LogIndex(bench.table.applied_index + 1)
    for partition in partitions:
        bench.table.target[partition] = target
    bench.changed(*partitions)


def owner(partitions: int, memory_format: str = "", *, prepares: bool = False) -> Bench:
    """Every partition is served here, and announced to move to OTHER."""
    bench = make_bench(partitions=partitions)
    bench.attach()
    bench.router.warm.describe_worker(memory_format, prepares=prepares)
    for partition in range(partitions):
        bench.serve(partition)
    announce(bench, OTHER, *range(partitions))
    return bench


def revoked(bench: Bench) -> list[int]:
    return [partition for partition, _, _ in bench.orders().revoke]


def end_calls(bench: Bench, *, ok: bool = True) -> None:
    for call in bench.router.warm.calls():
        bench.router.move_call_ended(call, bench.now_ms, ok=ok)


# -- the old owner


def test_a_worker_without_memory_and_prepare_moves_at_once_and_without_calls() -> None:
    bench = owner(4)
    assert (revoked(bench), bench.router.warm.calls()) == ([0, 1, 2, 3], [])


def test_the_owner_serves_until_the_call_to_prepare_has_ended() -> None:
    for ok in (True, False):
        bench = owner(1, prepares=True)
        bench.tick(1_000)
        assert ([call.target for call in bench.router.warm.calls()], revoked(bench)) == (
            [OTHER],
            [],
        )
        end_calls(bench, ok=ok)
        assert (revoked(bench), bench.router.warm.calls()) == ([0], [])


def test_a_new_target_is_asked_again_and_the_old_answer_does_not_count() -> None:
    bench = owner(1, prepares=True)
    (first,) = bench.router.warm.calls()
    announce(bench, THIRD, 0)
    bench.router.move_call_ended(first, bench.now_ms, ok=True)
    assert ([call.target for call in bench.router.warm.calls()], revoked(bench)) == ([THIRD], [])
    announce(bench, NO_MEMBER, 0)
    assert bench.router.warm.calls() == []


def test_a_target_that_never_answers_delays_the_move_only_for_the_patience() -> None:
    bench = owner(1, prepares=True)
    bench.revoke(0, OTHER)
    assert revoked(bench) == [0]
    bench.worker_sends(WorkerInput(released=[(0, 1)]))
    assert bench.router.take_released() == [(0, 1)]
    bench.grant(0, OTHER)
    assert bench.router.warm.calls() == []


def test_the_calls_to_prepare_are_limited() -> None:
    bench = owner(CALLS_MAX + 1, prepares=True)
    assert len(bench.router.warm.calls()) == CALLS_MAX
    end_calls(bench)
    bench.tick()
    assert len(bench.router.warm.calls()) == 1


def test_one_handover_runs_first_and_then_as_many_as_its_size_allows() -> None:
    bench = owner(8, "v1")
    bench.tick()
    assert revoked(bench) == [0]
    size_bytes = PACE_BYTES // 3
    memory = MemoryPiece(0, 1, size_bytes, 0, bytes(size_bytes))
    bench.worker_sends(WorkerInput(memory=[memory], released=[(0, 1)]))
    assert revoked(bench) == [1, 2], "the transfer counts too"
    end_calls(bench)
    assert revoked(bench) == [3]


# -- the target


def target(*, prepares: bool = True) -> tuple[Bench, list[None]]:
    """OTHER has asked this member to prepare partition 0, ahead of this member's table."""
    bench = make_bench()
    bench.attach()
    bench.router.warm.describe_worker("", prepares=prepares)
    bench.grant(0, OTHER)
    answers: list[None] = []
    index = bench.table.applied_index + 1
    bench.router.warm.prepare(PartitionId(0), index, lambda: answers.append(None))
    return bench, answers


def test_the_owner_is_answered_when_the_worker_has_prepared() -> None:
    bench, answers = target()
    bench.tick()
    assert (list(bench.orders().prepare), answers) == ([(0, True)], [])
    announce(bench, ME, 0)
    bench.worker_sends(WorkerInput(prepared=[0, 3]))
    assert len(answers) == 1
    bench.grant(0, ME)
    out = bench.orders()
    assert (out.assign, list(out.prepare)) == ([(0, 2)], [])


def test_a_worker_that_does_not_prepare_is_not_asked() -> None:
    bench, answers = target(prepares=False)
    assert (list(bench.orders().prepare), len(answers)) == ([], 1)


def test_a_preparation_that_no_grant_follows_is_dropped() -> None:
    bench, answers = target()
    bench.orders()
    announce(bench, ME, 0)
    bench.grant(0, THIRD)
    assert (list(bench.orders().prepare), len(answers)) == ([(0, False)], 1)


def test_an_order_to_prepare_never_follows_the_assignment() -> None:
    bench, answers = target()
    bench.grant(0, ME)
    out = bench.orders()
    assert (out.assign, list(out.prepare), len(answers)) == ([(0, 2)], [], 1)


def test_the_owner_is_answered_when_the_worker_is_lost() -> None:
    bench, answers = target()
    bench.attach(WorkerId(10))
    assert (list(bench.orders(WorkerId(10)).prepare), len(answers)) == ([], 1)
