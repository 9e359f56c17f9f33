"""Memory passes from owner to owner only if it is current; anything doubtful starts cold."""

import pytest

from parti_shard.errors import MalformedFrameError, PartiError, Reason
from parti_shard.ids import NO_MEMBER, Epoch, MemberId, PartitionId, WorkerId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import MemoryPiece, WorkerInput
from parti_shard.owner.incoming_memory import PIECE_BYTES
from parti_shard.owner.outgoing_memory import Transfer
from parti_shard.owner.warm_moves import MOVE_CALLS
from tests.parti_shard.router_fakes import ME, OTHER, THIRD, WORKER, Bench, make_bench

FORMAT = "carts-3"
HANDOVER_MS = RouterLimits().handover_ms
SECOND = WorkerId(10)


def attach(bench: Bench, worker: WorkerId = WORKER, memory_format: str = FORMAT) -> None:
    bench.attach(worker)
    bench.router.warm.describe_worker(memory_format, prepares=False)


def piece(
    data: bytes, *, epoch: int = 1, partition: int = 0, size: int | None = None, offset: int = 0
) -> MemoryPiece:
    return MemoryPiece(partition, epoch, len(data) if size is None else size, offset, data, FORMAT)


# -- the target


def target(limits: RouterLimits | None = None, memory_format: str = FORMAT) -> Bench:
    """Partitions 0 and 1 are moving here from OTHER, which owns them under epoch 1."""
    bench = make_bench(limits)
    attach(bench, WORKER, memory_format)
    for partition in (0, 1):
        bench.grant(partition, OTHER)
        bench.revoke(partition, ME)
    return bench


def receive(bench: Bench, arriving: MemoryPiece) -> None:
    bench.router.warm.receive(arriving, bench.now_ms)


def memories(bench: Bench, worker: WorkerId = WORKER) -> dict[int, bytes | None]:
    """Take the worker's frames; return the memory of each assignment, or None if it is cold."""
    found: dict[int, bytes | None] = {}
    epochs: dict[int, int] = {}
    while (out := bench.router.take_worker(worker, bench.now_ms)) is not None:
        epochs.update(out.assign)
        found.update({each: b"" if each in out.memory_follows else None for each, _ in out.assign})
        if out.memory is not None:
            before = found[out.memory.partition]
            assert before is not None
            assert (out.memory.epoch, out.memory.offset) == (
                epochs[out.memory.partition],
                len(before),
            )
            assert len(out.memory.data) <= PIECE_BYTES
            found[out.memory.partition] = before + out.memory.data
    return found


def assert_cold(bench: Bench, reason: str) -> None:
    bench.grant(0, ME)
    assert memories(bench) == {0: None}
    assert (bench.router.stats.cold_starts, bench.router.stats.warm_starts) == ({reason: 1}, 0)


@pytest.mark.parametrize("size", [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 1])
def test_the_next_epoch_starts_with_the_memory(size: int) -> None:
    bench, data = target(), bytes(n % 251 for n in range(size))
    receive(bench, piece(data[:100], size=size))
    if size > 100:
        receive(bench, piece(data[100:], size=size, offset=100))
    bench.tick()
    assert bench.router.stats.memory_bytes == size
    bench.grant(0, ME)
    assert memories(bench) == {0: data}
    bench.tick()
    assert (bench.router.stats.warm_starts, bench.router.stats.memory_bytes) == (1, 0)


def test_memory_is_cold_after_an_owner_in_between() -> None:
    bench = target()
    receive(bench, piece(b"old"))
    bench.grant(0, THIRD)
    assert_cold(bench, "stale")


def test_memory_is_cold_after_a_forced_quorum_has_skipped_epochs() -> None:
    bench = target()
    receive(bench, piece(b"old"))
    bench.table.epoch[0] = Epoch(1 << 20)
    assert_cold(bench, "stale")


def test_memory_is_cold_after_a_partial_transfer() -> None:
    bench = target()
    receive(bench, piece(b"half", size=8))
    assert_cold(bench, "incomplete")


def test_memory_of_another_format_is_cold() -> None:
    bench = target(memory_format="carts-4")
    receive(bench, piece(b"three"))
    assert_cold(bench, "format")


def test_a_worker_without_a_format_gets_no_memory_and_counts_no_cold_start() -> None:
    bench = target(memory_format="")
    receive(bench, piece(b"three"))
    bench.grant(0, ME)
    assert (memories(bench), bench.router.stats.cold_starts) == ({0: None}, {})


def test_memory_that_arrives_after_the_grant_is_refused() -> None:
    bench = target()
    assert_cold(bench, "missing")
    with pytest.raises(PartiError) as refused:
        receive(bench, piece(b"late"))
    assert refused.value.failure.reason is Reason.STALE_EPOCH


def test_older_memory_does_not_replace_newer_memory_at_a_lagging_member() -> None:
    bench = target()
    receive(bench, piece(b"newer", epoch=2))
    with pytest.raises(PartiError):
        receive(bench, piece(b"older"))
    bench.grant(0, THIRD)
    bench.grant(0, ME)
    assert memories(bench) == {0: b"newer"}


def test_all_held_memory_counts_towards_the_limit() -> None:
    bench = target(RouterLimits(memory_bytes_max=10))
    receive(bench, piece(b"x", size=6, partition=1))
    with pytest.raises(PartiError, match="memory_bytes_max") as refused:
        receive(bench, piece(b"12345"))
    assert refused.value.failure.reason is Reason.PAYLOAD_TOO_LARGE
    assert_cold(bench, "too_large")


def test_memory_is_dropped_if_no_grant_follows() -> None:
    bench = target()
    receive(bench, piece(b"half", size=8))
    bench.tick(HANDOVER_MS)
    assert bench.router.stats.memory_bytes == 0
    with pytest.raises(PartiError, match="dropped"):
        receive(bench, piece(b"rest", size=8, offset=4))
    assert_cold(bench, "expired")


@pytest.mark.parametrize(
    "second",
    [
        piece(b"gap", size=8, offset=5),
        piece(b"longer", size=8, offset=4),
        piece(b"size", size=9, offset=4),
    ],
)
def test_a_piece_that_does_not_continue_the_memory_is_refused(second: MemoryPiece) -> None:
    bench = target()
    receive(bench, piece(b"half", size=8))
    with pytest.raises(MalformedFrameError):
        receive(bench, second)
    assert_cold(bench, "incomplete")


def test_the_epoch_after_a_failed_start_is_cold() -> None:
    bench = target()
    receive(bench, piece(b"once"))
    bench.grant(0, ME)
    assert memories(bench) == {0: b"once"}
    bench.worker_sends(WorkerInput(released=[(0, 2)], errors={0: "raised"}))
    bench.grant(0, ME)
    bench.tick(1_000)
    assert memories(bench) == {0: None}


def test_a_new_worker_gets_no_pieces_that_were_meant_for_the_lost_one() -> None:
    bench = target()
    receive(bench, piece(bytes(2 * PIECE_BYTES)))
    bench.grant(0, ME)
    assert bench.orders().memory is not None
    attach(bench, SECOND)
    bench.grant(0, ME)
    assert memories(bench, SECOND) == {0: None}


def test_each_child_of_a_split_gets_the_memory_of_its_parent_once() -> None:
    bench = target(RouterLimits(frame_items_max=1))
    receive(bench, piece(b"parent"))
    bench.table.split(12)
    bench.table.grant(0, ME)
    for child in bench.table.splits.divide(PartitionId(0), Epoch(2)):
        bench.table.epoch[child] = Epoch(1)
        bench.table.grant(child, ME)
    bench.changed(*range(12))
    assert memories(bench) == {0: b"parent", 4: b"parent", 8: b"parent"}
    bench.tick()
    assert bench.router.stats.memory_bytes == 0
    receive(bench, piece(b"parent again", epoch=2))
    bench.grant(4, ME)
    assert memories(bench) == {4: None}, "the child's later epochs have their own memory"


# -- the old owner


def revoking(limits: RouterLimits | None = None, to: MemberId = OTHER) -> Bench:
    """The worker has received the revocation of partition 0, epoch 1."""
    bench = make_bench(limits)
    attach(bench)
    bench.serve(0)
    bench.revoke(0, to)
    assert bench.orders().revoke
    return bench


def give(bench: Bench, *pieces: MemoryPiece) -> None:
    bench.worker_sends(WorkerInput(memory=pieces, released=[(0, 1)]))


def transfer(bench: Bench) -> Transfer:
    (call,) = bench.router.warm.calls()
    assert isinstance(call, Transfer)
    return call


def assert_released_cold(bench: Bench, reason: str) -> None:
    assert (bench.router.warm.calls(), bench.router.take_released()) == ([], [(0, 1)])
    bench.tick()
    assert (bench.router.stats.memory_dropped, bench.router.stats.memory_bytes) == ({reason: 1}, 0)


def test_the_release_is_reported_when_the_memory_has_arrived() -> None:
    bench = revoking()
    give(bench, piece(b"ca", size=5), piece(b"rts", size=5, offset=2))
    assert MOVE_CALLS in bench.router.take_dirty()
    sending = transfer(bench)
    assert (sending.target, sending.memory.data, sending.memory.format) == (OTHER, b"carts", FORMAT)
    bench.changed(0)
    bench.router.detach_worker(WORKER, bench.now_ms)  # as a closing worker does at once
    bench.tick(HANDOVER_MS - 1)
    assert bench.router.take_released() == []
    bench.router.move_call_ended(sending, bench.now_ms, ok=True)
    assert (bench.router.take_released(), bench.router.stats.memory_dropped) == ([(0, 1)], {})


def test_a_failed_transfer_releases_at_once() -> None:
    bench = revoking()
    give(bench, piece(b"carts"))
    bench.router.move_call_ended(transfer(bench), bench.now_ms, ok=False)
    assert_released_cold(bench, "failed")


def test_a_transfer_is_withdrawn_when_the_handover_is_over() -> None:
    bench = revoking()
    give(bench, piece(b"carts"))
    bench.router.take_dirty()
    bench.tick(HANDOVER_MS)
    assert MOVE_CALLS in bench.router.take_dirty()
    assert_released_cold(bench, "late")


def test_a_transfer_is_withdrawn_when_the_partition_was_granted() -> None:
    bench = revoking()
    give(bench, piece(b"carts"))
    bench.grant(0, THIRD)
    assert (bench.router.warm.calls(), bench.router.stats.memory_dropped) == ([], {"late": 1})


def test_a_transfer_follows_a_changed_target() -> None:
    bench = revoking()
    give(bench, piece(b"carts"))
    first = transfer(bench)
    bench.revoke(0, THIRD)
    bench.router.move_call_ended(first, bench.now_ms, ok=True)
    assert (transfer(bench).target, bench.router.take_released()) == (THIRD, [])
    bench.router.move_call_ended(transfer(bench), bench.now_ms, ok=True)
    assert bench.router.take_released() == [(0, 1)]


@pytest.mark.parametrize("removed", [True, False])
def test_a_lost_target_ends_the_wait_and_the_memory_stays_here(*, removed: bool) -> None:
    bench = revoking()
    give(bench, piece(b"carts"))
    if removed:
        del bench.table.members[OTHER]
        bench.revoke(0, NO_MEMBER)
    else:
        bench.table.end_session(OTHER)
        bench.tick()
    assert (bench.router.warm.calls(), bench.router.take_released()) == ([], [(0, 1)])
    bench.grant(0, ME)
    assert memories(bench) == {0: b"carts"}


def test_memory_without_a_target_goes_to_the_next_worker_of_this_member() -> None:
    bench = revoking(to=NO_MEMBER)
    give(bench, piece(b"carts"))
    assert bench.router.take_released() == [(0, 1)]
    attach(bench, SECOND)
    bench.grant(0, ME)
    assert memories(bench, SECOND) == {0: b"carts"}


def test_the_memory_of_an_epoch_that_is_cut_off_is_not_passed_on() -> None:
    bench = revoking()
    bench.worker_sends(WorkerInput(memory=[piece(b"carts")]))
    bench.tick(HANDOVER_MS)
    give(bench, piece(b"carts"))
    assert_released_cold(bench, "cut_off")


def test_the_memory_of_a_worker_that_is_lost_before_its_release_is_not_passed_on() -> None:
    bench = revoking()
    bench.worker_sends(WorkerInput(memory=[piece(b"carts")]))
    bench.router.detach_worker(WORKER, bench.now_ms)
    assert_released_cold(bench, "cut_off")


def test_memory_that_is_given_before_the_revocation_is_ignored() -> None:
    bench = make_bench()
    attach(bench)
    bench.serve(0)
    bench.worker_sends(WorkerInput(memory=[piece(b"early")]))
    bench.revoke(0, OTHER)
    give(bench)
    assert (bench.router.warm.calls(), bench.router.take_released()) == ([], [(0, 1)])


def test_memory_of_another_epoch_is_ignored() -> None:
    bench = revoking()
    give(bench, piece(b"forged", epoch=2))
    assert (bench.router.warm.calls(), bench.router.take_released()) == ([], [(0, 1)])


def test_incomplete_memory_is_not_passed_on() -> None:
    bench = revoking()
    give(bench, piece(b"half", size=8))
    assert_released_cold(bench, "incomplete")


def test_memory_above_the_limit_is_not_buffered() -> None:
    bench = revoking(RouterLimits(memory_bytes_max=7))
    give(bench, piece(b"half", size=8), piece(b"rest", size=8, offset=4))
    assert_released_cold(bench, "too_large")
