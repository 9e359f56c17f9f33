"""With the strategy `ordinal`, a member owns the partition of its number whenever it can serve."""

import random

import pytest
from msgspec.structs import replace

from parti_shard.levels import ORDINAL_LEVEL
from parti_shard.state_machine.commands import (
    ExpireSession,
    Intent,
    NewMember,
    OpenSession,
    Pin,
    Raise,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import Strategy
from tests.parti_shard.leader.scenes import POLICY, Scene
from tests.support.seeds import chosen_seeds


def ordinal(members, partitions):
    """Return a settled scene whose member N is called a-N, from 1 on."""
    scene = Scene(members, partitions)
    scene.apply([Raise(level) for level in range(2, ORDINAL_LEVEL + 1)])
    policy = replace(POLICY, strategy=Strategy.ORDINAL, move_patience_ms=0, partition_cooldown_ms=0)
    scene.apply([SetPolicy(policy)])
    later(scene)
    return scene


def later(scene, drained=()):
    """Let time pass while these members are drained, and return the owners."""
    scene.apply([SetIntent(member, Intent.DRAIN) for member in drained])
    for _ in range(6):
        for member, record in scene.table.members.items():
            if record.session:
                scene.renew(member)
        scene.settle(after_ms=400)
    scene.apply([SetIntent(member, Intent.NONE) for member in drained])
    return list(scene.table.owner)


def join(scene, member, name):
    scene.table.member_added(scene.table.applied_index, NewMember(member, name, "x"))
    scene.apply([OpenSession(member, 0, member, name, "x", level=ORDINAL_LEVEL)])


def expire(scene, member):
    scene.apply([ExpireSession(scene.table.members[member].session)])


def test_a_partition_is_lent_and_returns_to_the_name_with_a_new_disk():
    scene = ordinal(4, 4)
    assert list(scene.table.owner) == [4, 1, 2, 3]
    epochs = list(scene.table.epoch)
    expire(scene, 2)
    assert later(scene)[2] in (1, 3, 4)
    join(scene, 9, "a-2")
    assert later(scene) == [4, 1, 9, 3]
    assert [p for p in range(4) if scene.table.epoch[p] != epochs[p]] == [2]


def test_the_lower_number_wins_and_a_name_without_one_gets_nothing():
    scene = ordinal(3, 2)
    join(scene, 9, "a-1b")
    assert later(scene) == [2, 1]
    assert later(scene, drained={1}) == [2, 3]
    scene.apply([SetIntent(1, Intent.CORDON)])
    assert later(scene) == [2, 3]
    scene.apply([SetIntent(1, Intent.NONE)])
    assert later(scene) == [2, 1]
    scene.apply([SetIntent(1, Intent.CORDON)])
    assert later(scene) == [2, 1]


def test_a_new_leader_takes_nothing_from_a_member_that_has_yet_to_report():
    scene = ordinal(3, 2)
    scene.coordinator.became_leader(scene.now_ms)
    scene.renew(2)
    scene.renew(3)
    assert scene.coordinator.plan() == []


def test_a_pin_overrides_the_number():
    scene = ordinal(2, 2)
    scene.apply([Pin(1, 2)])
    assert later(scene) == [2, 2]
    scene.coordinator.became_leader(scene.now_ms)
    scene.renew(1)
    assert scene.coordinator.plan() == []
    assert later(scene, drained={2}) == [1, 1]
    scene.apply([Pin(1, 0)])
    assert later(scene) == [2, 1]


@pytest.mark.seeded
@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", chosen_seeds(8, new=50))
def test_every_serving_member_has_its_partition_and_the_rest_is_balanced(seed):
    rng = random.Random(seed)
    members, partitions = rng.randint(2, 5), rng.choice((2, 4, 5, 12))
    scene = ordinal(members, partitions)
    for _ in range(5):
        serving = sorted(rng.sample(range(1, members + 1), rng.randint(1, members)))
        owners = later(scene, drained=set(scene.table.members) - set(serving))
        homes = {member % partitions: member for member in reversed(serving)}
        assert {partition: owners[partition] for partition in homes} == homes
        counts = [owners.count(member) for member in serving]
        assert sum(counts) == partitions
        assert max(counts) - min(counts) <= 1
