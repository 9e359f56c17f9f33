"""The leader moves each parent to its own owner, within the limit on moves."""

import pytest
from msgspec.structs import replace

from parti_shard.ids import MemberId, PartitionId
from parti_shard.leader.explain import explain
from parti_shard.leader.proposals import GRANTS_AT_ONCE
from parti_shard.state_machine.commands import (
    Grant,
    Intent,
    Raise,
    Revoke,
    SetIntent,
    SetPolicy,
    Split,
)
from tests.parti_shard.leader.scenes import POLICY, TIMES, Scene, settled


def splitting(intent: Intent = Intent.NONE) -> Scene:
    scene = settled()
    policy = SetPolicy(replace(POLICY, rebalance=False, load_aware=True))
    scene.apply([Raise(2), policy, SetIntent(MemberId(1), intent), Split(12)])
    return scene


def test_no_more_parents_pause_at_once_than_the_policy_allows() -> None:
    scene = splitting()
    assert [type(each) for each in scene.poll()] == [Revoke] * POLICY.moves_in_flight_max
    assert "when partition 1 is split" in explain(scene.table, scene.coordinator, PartitionId(9))


def test_keys_stay_with_their_owner_even_if_it_is_cordoned() -> None:
    scene = splitting(Intent.CORDON)
    before = scene.table.owner[:4]
    scene.settle()
    assert scene.table.owner == before * 3


def test_a_drain_also_splits_the_parents_that_it_moves() -> None:
    scene = splitting(Intent.DRAIN)
    assert sum(isinstance(each, Revoke) for each in scene.settle()) == 4
    assert scene.table.owner == [2] * 12


def test_a_parent_that_another_grant_divided_does_not_pause_again() -> None:
    scene = splitting()
    scene.renew(scene.table.owner[3], ((3, scene.table.epoch[3]),))
    assert [each.partition for each in scene.settle() if isinstance(each, Revoke)] == [0, 1, 2]


def test_a_new_leader_finishes_the_split() -> None:
    scene = splitting()
    scene.apply(scene.poll())
    scene.coordinator.became_leader(scene.now_ms)
    for member in (1, 2):
        scene.renew(member)
    for parent in (0, 1):
        scene.renew(scene.table.owner[parent], ((parent, scene.table.epoch[parent]),))
    scene.settle()
    assert all(scene.table.owner)


def test_a_large_factor_divides_fewer_parents_at_once() -> None:
    scene = settled()
    scene.apply([Raise(2), Split(4 * GRANTS_AT_ONCE)])
    assert len(scene.poll()) == 1


@pytest.mark.slow_cases
@pytest.mark.parametrize(("parents", "factor"), [(32, 512), (4, GRANTS_AT_ONCE + 1)])
def test_a_failover_divides_parents_in_portions(parents: int, factor: int) -> None:
    scene = settled(parents)
    scene.apply([Raise(2), Split(parents * factor)])
    scene.now_ms += 2 * TIMES.ttl_ms
    scene.renew(1)
    plans = set()
    left = parents // 2
    while left:
        portion = scene.poll()
        grants = sum(isinstance(each, Grant) for each in portion)
        assert 0 < grants * factor <= max(factor, GRANTS_AT_ONCE)
        assert scene.poll() == [], "the next portion waits until this one is applied"
        scene.apply(portion)
        plans.add(scene.coordinator.stats.plans)
        left -= grants
    assert len(plans) == 2, "the leader plans for the expiry, and once for all that it left"


def test_divided_partitions_fail_over_together_while_other_parents_wait() -> None:
    scene = settled()
    scene.apply([Raise(2), Split(GRANTS_AT_ONCE)])
    scene.renew(2, tuple((p, scene.table.epoch[p]) for p in range(4) if scene.table.owner[p] == 2))
    scene.apply(scene.poll())
    scene.now_ms += 2 * TIMES.ttl_ms
    scene.renew(1)
    assert scene.table.splits.pending
    assert sum(isinstance(each, Grant) for each in scene.poll()) == GRANTS_AT_ONCE // 2


@pytest.mark.slow
def test_parents_that_are_released_together_are_divided_in_portions() -> None:
    """A worker that is restarted releases all its partitions at once."""
    parents, factor = 32, 512
    scene = settled(parents)
    scene.apply([Raise(2), Split(parents * factor)])
    own = [p for p in range(parents) if scene.table.owner[p] == 2]
    scene.renew(2, tuple((p, scene.table.epoch[p]) for p in own))
    while scene.table.splits.pending.intersection(own):
        portion = scene.poll()
        assert 0 < sum(isinstance(each, Grant) for each in portion) * factor <= GRANTS_AT_ONCE
        scene.apply(portion)
