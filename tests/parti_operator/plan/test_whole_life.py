"""The planner on the model harness: bootstrap, scaling and rolling, mostly without faults."""

import pytest

from parti_operator.observed import NodeState
from tests.parti_operator.plan.model_harness import UID, Harness
from tests.parti_operator.plan.model_operator import run, settle


@pytest.fixture
def harness() -> Harness:
    harness = Harness()
    settle(harness)
    return harness


def names_of(harness: Harness) -> list[str]:
    assert harness.cluster is not None
    return sorted(member.name for member in harness.cluster.members.values())


def test_a_cluster_is_bootstrapped_once_and_becomes_ready(harness: Harness) -> None:
    assert harness.status["clusterID"] == UID
    assert len(harness.founded) == 1
    assert names_of(harness) == ["orders-0", "orders-1", "orders-2"]
    assert harness.status["ready"] == "3/3"


def test_an_idle_cluster_plans_nothing_and_its_status_stays(harness: Harness) -> None:
    before = harness.status
    for _ in range(10):
        harness.tick()
        made = run(harness)
        assert not made.actions
        assert not made.needs_live_read
    assert harness.status == before
    assert made.requeue_after_ms == 30_000


@pytest.mark.slow_cases
@pytest.mark.parametrize("replicas", [1, 2, 5])
def test_scaling_ends_at_the_wanted_number(harness: Harness, replicas: int) -> None:
    harness.edit(replicas=replicas)
    settle(harness)
    assert names_of(harness) == [f"orders-{ordinal}" for ordinal in range(replicas)]
    assert harness.replicas == replicas
    harness.edit(replicas=3)
    settle(harness)
    assert names_of(harness) == [f"orders-{ordinal}" for ordinal in range(3)]


@pytest.mark.slow
def test_scaling_does_not_wait_for_a_leader_in_the_highest_pod(harness: Harness) -> None:
    """Its pod must stop first. Until then no lower pod can, and each would use up its grace."""
    assert harness.cluster is not None
    highest = next(m for m in harness.cluster.members.values() if m.name == "orders-2")
    harness.cluster.transfer(highest.member_id)
    begun_ms = harness.now_ms
    harness.edit(replicas=1)
    settle(harness)
    assert names_of(harness) == ["orders-0"]
    assert harness.now_ms - begun_ms < 15_000


@pytest.mark.slow
def test_a_roll_replaces_every_pod_once_with_its_disk(harness: Harness) -> None:
    uids = {pod.uid for pod in harness.pods.values()}
    disks = [harness.pods[ordinal].disk.member_id for ordinal in range(3)]
    assert harness.cluster is not None
    led_by = harness.cluster.members[harness.cluster.leader].name
    harness.set_image("example/orders:2")
    settle(harness)
    assert not uids & {pod.uid for pod in harness.pods.values()}
    assert [harness.pods[ordinal].disk.member_id for ordinal in range(3)] == disks
    evicted = [line for line in harness.log if "EvictPod" in line]
    assert len(evicted) == 3
    assert led_by in evicted[-1]


@pytest.mark.slow
def test_a_pod_stuck_on_an_unreachable_node_does_not_block_the_fix_of_others() -> None:
    harness = Harness(nodes=6, replicas=6, voters=5)
    settle(harness)
    broken = harness.revision
    harness.nodes["node-5"] = NodeState.UNREACHABLE
    harness.edit(replicas=5)
    for step in range(300):
        if harness.pods[1].revision == broken:
            harness.pods[1].down = 3  # its sidecar keeps crashing
        if step == 80:
            harness.set_image("fixed")
        run(harness)
        harness.tick()
    assert harness.pods[1].revision != broken
