"""How the leader treats members whose workers fail to start some partitions."""

from typing import Any

from msgspec.structs import replace

from parti_shard.leader.explain import explain
from parti_shard.placement.failing_workers import ROTATE_AFTER_MS
from parti_shard.state_machine.commands import Cause, Command, Grant, SetPolicy
from tests.parti_shard.leader.scenes import POLICY, Scene, settled


def gives_back(scene: Scene, partition: Any) -> None:
    """Report that the owner's worker failed to start the partition."""
    owner, epoch = scene.table.owner[partition], scene.table.epoch[partition]
    scene.renew(owner, ((partition, epoch),), load=[(partition, 0)])


def wait(scene: Scene, wait_ms: int, *failing: int) -> list[Command]:
    """Advance time while the `failing` members keep reporting that partition 0 fails."""
    done: list[Command] = []
    for _ in range(wait_ms // 500):
        for member in (1, 2):
            scene.renew(member, load=[(0, 0)] if member in failing else [])
        done += scene.settle(after_ms=500)
    return done


def test_a_partition_that_one_application_cannot_take_goes_to_another() -> None:
    scene = settled()
    owner, other = scene.table.owner[0], 3 - scene.table.owner[0]
    kept = [p for p, each in enumerate(scene.table.owner) if each == owner and p]
    gives_back(scene, 0)
    assert scene.settle() == [Grant(0, 1, other, scene.table.session[0], Cause.NO_WORKER)]
    assert [scene.table.owner[p] for p in kept] == [owner] * len(kept), "what it serves stays"
    assert wait(scene, 30_000, owner) == [], "nothing is balanced back to it"
    text = explain(scene.table, scene.coordinator, 0, {owner: "OSError: no database."})
    assert f"The application of a-{owner} could not take it: OSError: no database." in text
    standing = scene.coordinator.standing(owner)
    assert standing is not None
    assert standing[1] == "has an application that could not take 1 partition"


def test_a_recovered_application_gets_its_share_back() -> None:
    scene = settled()
    owner = scene.table.owner[0]
    gives_back(scene, 0)
    scene.settle()
    wait(scene, 30_000)
    assert scene.table.owner.count(owner) == 2


def test_a_partition_that_fails_everywhere_is_retried_and_rotated() -> None:
    scene = settled()
    scene.apply([SetPolicy(replace(POLICY, rebalance=False))])
    first = scene.table.owner[0]
    gives_back(scene, 0)
    scene.settle()
    second = scene.table.owner[0]
    assert second != first
    gives_back(scene, 0)
    scene.settle()
    assert scene.table.owner[0] == second, "it is tried there again"
    for member in (first, second):
        standing = scene.coordinator.standing(member)
        assert standing is not None
        assert standing[1] == "may own partitions", "it counts against no member"
    assert "No application can" in explain(scene.table, scene.coordinator, 0)
    wait(scene, ROTATE_AFTER_MS, first, second)
    gives_back(scene, 0)
    (grant,) = scene.settle()
    assert isinstance(grant, Grant)
    assert grant.member == first
