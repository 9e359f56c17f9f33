"""The stages of an epoch at its owner: what may follow what."""

import pytest

from parti_shard.ids import Epoch, PartitionId
from parti_shard.owner.held_partition import TRANSITIONS, HeldPartition, Stage


@pytest.mark.parametrize("after", Stage)
@pytest.mark.parametrize("before", Stage)
def test_only_listed_stage_transitions_are_allowed(before: Stage, after: Stage) -> None:
    holding = HeldPartition(PartitionId(0))
    holding.stage = before
    if after in TRANSITIONS[before]:
        holding.move_to(after)
        assert holding.stage is after
        return
    with pytest.raises(AssertionError, match=f"{before.name} to {after.name}"):
        holding.move_to(after)
    assert holding.stage is before


def test_an_epoch_that_is_over_is_not_begun_again() -> None:
    holding = HeldPartition(PartitionId(0))
    holding.begin(Epoch(1))
    holding.move_to(Stage.OVER)
    with pytest.raises(AssertionError, match="epochs rise"):
        holding.begin(Epoch(1))
