"""Announced moves between whole members, in virtual time."""

import pytest

from parti_shard.ids import MemberId, PartitionId
from parti_shard.state_machine.commands import Pin, Raise, SetPolicy
from parti_shard.state_machine.policy import Policy
from parti_sidecar.metrics.meters import GRACEFUL, TableMeter, handover
from tests.parti_shard.member.settled_members import settled
from tests.parti_shard.member_harness import Harness

A, B, C = map(MemberId, (1, 2, 3))


def at_level(level: int) -> tuple[Harness, PartitionId]:
    """Return a settled cluster, and a partition that B owns."""
    harness = settled()
    for each in range(2, level + 1):
        harness.propose(A, f"level {each}", Raise(each))
        harness.run(1_000)
    return harness, PartitionId(harness.up(A).table.owner.index(B))


def move_to_c(harness: Harness, partition: PartitionId) -> tuple[int, int]:
    """Move a partition; return the time until C admits messages, and the log entries used."""
    table = harness.up(A).table
    begun_ms, first_index = harness.now_ms, table.applied_index
    harness.propose(A, "move", Pin(partition, C))
    harness.wait(lambda: harness.admitting(partition) == [C])
    return harness.now_ms - begun_ms, table.applied_index - first_index


@pytest.mark.slow
def test_an_idle_partition_moves_as_fast_as_without_an_announcement() -> None:
    (old, partition), (new, _) = at_level(2), at_level(3)
    assert move_to_c(new, partition) == move_to_c(old, partition)
    assert [each.up(B).router.stats.moves_quiet for each in (old, new)] == [0, 1]


@pytest.mark.slow
def test_only_the_pause_of_a_quiet_move_counts_as_handover_time() -> None:
    harness, partition = at_level(3)
    table, meter = harness.up(A).table, TableMeter(C)
    meter.attach(table, 0)
    harness.up(B).router.moves.busy = frozenset({partition})
    harness.nodes[B].never_releases = True
    harness.propose(A, "move", Pin(partition, C))
    harness.run(2_000)
    meter.changed(table, harness.session(C), [partition], 0, 0)
    assert harness.admitting(partition) == [B]
    harness.up(B).router.moves.busy = frozenset()
    harness.run(1_000)
    harness.detach(B)  # which releases the revoked epoch
    harness.wait(lambda: table.owner[partition] == C)
    meter.changed(table, harness.session(C), [partition], 0, 0)
    move = handover(table.history[partition], 0)
    assert move is not None
    assert move.kind == GRACEFUL
    assert 0.9 <= move.seconds == meter.unowned_seconds(0) <= 1.0


@pytest.mark.slow
def test_a_member_that_shuts_down_does_not_use_up_a_long_patience() -> None:
    harness, partition = at_level(3)
    harness.propose(A, "patience", SetPolicy(Policy(move_patience_ms=3_600_000)))
    harness.run(1_000)
    harness.up(B).router.moves.busy = frozenset({partition})
    harness.up(B).session.draining = True
    harness.run(4_900)
    assert [at for at, owner in enumerate(harness.up(A).table.owner) if owner == B] == [partition]
    harness.wait(lambda: not harness.up(B).owns_anything, within_ms=500)
