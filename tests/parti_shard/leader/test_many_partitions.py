"""Many partitions are granted in portions, so that applying them never delays a lease renewal."""

from collections import Counter

import pytest

from parti_shard.leader.proposals import GRANTS_AT_ONCE
from parti_shard.state_machine.commands import ExpireSession, Grant
from tests.parti_shard.leader.scenes import TIMES, Scene, settled

MANY = 3 * GRANTS_AT_ONCE


def test_orphans_are_granted_in_portions_of_one_plan() -> None:
    scene = Scene(partitions=MANY)
    scene.renew(1)
    scene.renew(2)
    for _ in range(3):
        portion = scene.poll()
        assert len(portion) == GRANTS_AT_ONCE
        assert scene.poll() == [], "the next one waits until this one is applied"
        scene.apply(portion)
    assert Counter(scene.table.owner) == {1: MANY // 2, 2: MANY // 2}
    assert scene.coordinator.stats.plans == 1


@pytest.mark.slow
def test_a_member_that_gets_ready_meanwhile_has_its_share_without_a_move() -> None:
    scene = Scene(partitions=MANY)
    scene.renew(1)
    scene.apply(scene.poll())
    scene.renew(2)
    assert all(isinstance(command, Grant) for command in scene.settle())
    assert Counter(scene.table.owner) == {1: MANY // 2, 2: MANY // 2}


@pytest.mark.slow
def test_grants_that_do_not_fit_into_the_expiry_entry_follow_at_once() -> None:
    scene = settled(MANY)
    scene.now_ms += 2 * TIMES.ttl_ms
    scene.renew(1)
    first = scene.poll()
    assert isinstance(first[0], ExpireSession)
    assert len(first) == GRANTS_AT_ONCE
    scene.apply(first)
    scene.settle()
    assert set(scene.table.owner) == {1}
