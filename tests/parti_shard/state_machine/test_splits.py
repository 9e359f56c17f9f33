"""A split in the table: which grant divides, what children inherit, and what snapshots keep."""

from struct import pack

import pytest

from parti_shard.errors import MalformedFrameError, PartiError
from parti_shard.ids import NO_SESSION, LogIndex, MemberId, PartitionId
from parti_shard.state_machine.command_codec import encode_batch
from parti_shard.state_machine.commands import Pin, Rejection, Split
from parti_shard.state_machine.table import Table
from parti_shard.state_machine.table_codec import RollbackError
from parti_sidecar.metrics.meters import TableMeter
from tests.parti_shard.state_machine.table_steps import do, grant, owned_table, regrant, splitting
from tests.sim.applications import key_of


def in_a_second_split() -> Table:
    """Partition 16 began under epoch 4 from 4, which began under epoch 2 from 0."""
    table = splitting()
    regrant(table, 0, 1, 2, 3, 4)
    assert do(table, Split(24)).ok
    regrant(table, 4)
    return table


def test_the_next_grant_divides_and_only_that_one() -> None:
    table, key = splitting(), key_of(8, 12)
    assert (table.partition_of(key), table.count_free()) == (0, 3)
    regrant(table, 0)
    assert (table.partition_of(key), table.count_free()) == (8, 3)
    assert (table.owner[::4], table.epoch[::4]) == ([2, 2, 2], [2, 2, 2])
    regrant(table, 0)
    assert table.epoch[::4] == [3, 2, 2]


def test_an_unborn_partition_is_never_granted() -> None:
    assert do(splitting(), grant(4, 0, 1, 1)).rejection is Rejection.BAD_PARTITION


@pytest.mark.parametrize("partitions", [0, 4, 6, 13, 18, 12 * 6_000])
def test_only_a_multiple_within_the_limit_is_taken(partitions: int) -> None:
    assert do(splitting(), Split(partitions)).rejection is Rejection.NOT_A_MULTIPLE


def test_one_split_at_a_time_and_the_same_again_changes_nothing() -> None:
    table = splitting()
    regrant(table, 0)
    assert do(table, Split(24)).rejection is Rejection.SPLIT_UNDER_WAY
    assert do(table, Split(12)).ok
    assert table.splits.pending == {1, 2, 3}


def test_a_split_is_not_written_at_level_1() -> None:
    with pytest.raises(PartiError, match="level 2"):
        encode_batch(0, [Split(8)], 1)


def test_children_inherit_a_pin_unless_they_have_their_own() -> None:
    table = splitting()
    do(table, Pin(PartitionId(0), MemberId(2)))
    do(table, Pin(PartitionId(8), MemberId(1)))
    regrant(table, 0)
    assert table.pins == {0: 2, 4: 2, 8: 1}


def test_ancestors_keep_the_epochs_of_their_splits() -> None:
    table = in_a_second_split()
    regrant(table, 16, 4, 0)
    assert list(map(tuple, table.splits.ancestors(PartitionId(16)))) == [(4, 4, 12), (0, 2, 4)]
    assert list(map(tuple, table.splits.ancestors(PartitionId(12)))) == [(0, 3, 12)]
    assert [table.partition_of(key_of(16, 24), epoch) for epoch in range(1, 6)] == [0, 4, 4, 16, 16]


def test_children_begin_above_the_epochs_that_a_forced_quorum_skipped() -> None:
    table = splitting()
    table.skip_epochs(1_000)
    regrant(table, 0)
    assert table.epoch[::4] == [1_002] * 3


def test_a_member_that_missed_two_splits_learns_them_from_a_snapshot() -> None:
    table, behind = in_a_second_split(), owned_table()
    behind.restore(table.snapshot())
    for name in table.splits.__slots__:
        assert getattr(behind.splits, name) == getattr(table.splits, name)
    assert behind.take_changed() == list(range(24))


def test_no_snapshot_takes_a_split_back() -> None:
    unsplit = owned_table()
    unsplit.advance(LogIndex(100))
    with pytest.raises(RollbackError, match="lacks the split"):
        splitting().restore(unsplit.snapshot())


@pytest.mark.parametrize(("before", "epoch"), [(0, 0), (5, 0), (12, 0), (4, 9)])
def test_a_damaged_split_is_refused(before: int, epoch: int) -> None:
    tail = pack("<I4Q", before, epoch, 0, 0, 0)
    with pytest.raises(MalformedFrameError):
        Table.empty().restore(splitting().snapshot()[: -len(tail)] + tail)


def test_unborn_partitions_do_not_count_as_time_without_an_owner() -> None:
    table, meter = splitting(), TableMeter(MemberId(1))
    meter.attach(table, 0)
    meter.changed(table, NO_SESSION, table.take_changed(), 1_000, 0)
    assert meter.unowned_seconds(2_000) == 2 * table.count_free()
