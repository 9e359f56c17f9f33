"""Releases in a cluster that has asked for one pod more than the nodes or a quota allow."""

from itertools import groupby

import pytest

from parti_operator.observed import NodeState
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan.model_limits import Limited
from tests.parti_operator.plan.model_operator import run, settle


def work(harness, passes):
    """Run passes 5 s apart, and return the lowest number of pods that were ready."""
    lowest = harness.replicas
    for _ in range(passes):
        run(harness)
        assert verdict(harness.resource) != "Current"
        harness.tick()
        harness.now_ms += 4_500
        lowest = min(lowest, len(serving(harness)))
    return lowest


def serving(harness):
    ready = filter(harness.is_ready, harness.pods.values())
    return {pod.ordinal: harness.application(pod.revision)["image"] for pod in ready}


@pytest.fixture(params=["quota", "node_room"])
def full(request):
    harness = Limited(replicas=3, timeouts={"failure": "200s"})
    settle(harness)
    setattr(harness, request.param, 3)
    harness.edit(replicas=4)
    work(harness, 2)
    return harness


@pytest.mark.slow_cases
def test_a_good_release_reaches_the_same_pods_and_the_scale_up_resumes_with_it(full):
    full.set_image("app:2")
    assert work(full, 70) == 2
    assert serving(full) == dict.fromkeys(range(3), "app:2")
    assert (full.replicas, full.current_revision) == (4, full.revision)
    assert {pod.revision for pod in full.pods.values()} == {full.revision}


@pytest.mark.slow
@pytest.mark.parametrize("image", ["bad", "huge"])
def test_a_bad_release_costs_one_pod_and_its_correction_reaches_all(full, image):
    full.set_image(image)
    assert work(full, 70) == 2
    assert (verdict(full.resource), full.replicas) == ("Failed", 4)
    full.set_image("app:2")
    work(full, 200)
    assert list(serving(full).values()) == ["app:2"] * 3


@pytest.mark.slow
def test_a_member_that_has_lost_its_node_does_not_block_a_release():
    harness = Limited(replicas=4)
    settle(harness)
    harness.nodes[harness.pods.pop(3).node] = NodeState.UNREACHABLE
    for _ in range(10):
        harness.tick()
    harness.set_image("app:2")
    assert work(harness, 100) == 2
    assert serving(harness) == dict.fromkeys(range(3), "app:2")


@pytest.mark.slow
def test_a_scale_down_that_removes_a_lost_member_does_not_count_as_failed():
    harness = Limited(replicas=4)
    settle(harness)
    harness.nodes[harness.pods.pop(3).node] = NodeState.UNREACHABLE
    work(harness, 30)
    assert verdict(harness.resource) == "Failed"
    harness.edit(replicas=3)
    work(harness, 1)
    assert verdict(harness.resource) == "InProgress"


def with_dead_node(replicas, ordinal):
    harness = Limited(replicas=replicas, nodes=replicas)
    settle(harness)
    harness.nodes[harness.pods[ordinal].node] = NodeState.UNREACHABLE
    for _ in range(70):  # until the leader has given its vote to a learner
        harness.tick()
    work(harness, 6)
    return harness


@pytest.mark.slow
@pytest.mark.parametrize(("replicas", "dead", "updated"), [(4, 0, 3), (5, 4, 4), (3, 1, 0)])
def test_live_pods_get_a_release_beside_a_dead_node_if_the_voters_can_spare_one(
    replicas, dead, updated
):
    harness = with_dead_node(replicas, dead)
    harness.set_image("app:2")
    work(harness, 50)
    assert list(serving(harness).values()).count("app:2") == updated
    assert harness.status.get("roll", {}).get("cause") == (None if updated else "Quorum")


@pytest.mark.slow
def test_beside_a_dead_node_the_old_revision_stays_away_and_a_bad_one_costs_one_pod():
    harness = with_dead_node(5, 3)
    harness.set_image("app:2")
    work(harness, 40)
    harness.pods[4].crashes = harness.pods[4].crashed = 3
    work(harness, 2)
    assert "roll" not in harness.status
    work(harness, 4)
    harness.set_image("bad")
    assert work(harness, 30) == 3
    assert "fallback" not in harness.status["roll"]
    harness.set_image("app:2")
    work(harness, 15)
    assert list(serving(harness).values()) == ["app:2"] * 4


@pytest.mark.slow
def test_a_bad_release_gets_no_second_pod_when_the_node_of_its_first_dies():
    harness = Limited(replicas=5, nodes=5)
    settle(harness)
    harness.set_image("bad")
    work(harness, 15)
    harness.nodes[harness.pods[4].node] = NodeState.UNREACHABLE
    for _ in range(70):  # until its vote has moved, or the quorum alone would halt the roll
        harness.tick()
    assert work(harness, 40) == 4


@pytest.mark.slow
def test_an_upgrade_beside_a_dead_node_frees_its_rollout_slot():
    harness = with_dead_node(4, 3)
    harness.upgrade("example/parti-sidecar:9.9")
    assert run(harness).rollout.begun
    work(harness, 40)
    assert not run(harness).rollout.begun


@pytest.mark.slow
def test_a_slow_start_within_its_probe_keeps_the_scale_up_postponed():
    harness = Limited(replicas=3)
    settle(harness)
    harness.quota = 3
    harness.edit(replicas=4)
    work(harness, 2)
    app = {"name": "app", "image": "slow", "startupProbe": {"failureThreshold": 9}}
    harness.edit(template={"spec": {"containers": [app]}})
    sizes = []
    for _ in range(60):
        work(harness, 1)
        sizes.append(harness.replicas)
    assert [size for size, _ in groupby(sizes)] == [4, 3, 4]
    assert harness.current_revision == harness.revision


def canary_beyond_the_room(limit):
    """Return a cluster of 4 pods in a canary, which has waited 5 minutes for room for 6."""
    harness = Limited(nodes=6, replicas=4, timeouts={"failure": "200s"})
    settle(harness)
    setattr(harness, limit, 4)
    harness.edit(minReadySeconds=3_600)
    harness.set_image("app:2")
    work(harness, 12)
    harness.edit(replicas=6)
    work(harness, 60)
    return harness


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["quota", "node_room"])
def test_during_a_canary_added_pods_wait_for_room_and_start_with_the_old_revision(limit):
    harness = canary_beyond_the_room(limit)
    assert harness.replicas == 6
    setattr(harness, limit, 6)
    work(harness, 10)
    images = list(serving(harness).values())
    assert (len(images), images.count("app:2")) == (6, 1)


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["quota", "node_room"])
@pytest.mark.parametrize("min_ready_s", [0, 30])
def test_after_a_canary_the_replaced_pods_get_the_room_and_the_status_says_so(limit, min_ready_s):
    harness = canary_beyond_the_room(limit)
    harness.edit(minReadySeconds=min_ready_s)
    messages = set()
    for _ in range(90):
        assert work(harness, 1) >= 3
        if "roll" in harness.status:
            assert verdict(harness.resource) == "InProgress"
        messages |= {row["message"] for row in harness.status["conditions"]}
    assert serving(harness) == dict.fromkeys(range(4), "app:2")
    assert (harness.replicas, harness.current_revision) == (6, harness.revision)
    assert any("scale-up to 6 pods is postponed" in message for message in messages)


@pytest.mark.slow
def test_added_pods_stay_away_while_a_pod_of_a_batch_is_still_being_replaced():
    harness = Limited(nodes=7, replicas=6, minReadySeconds=30, rollingUpdate={"maxUnavailable": 2})
    settle(harness)
    harness.quota = 6
    harness.edit(replicas=7)
    work(harness, 2)
    harness.set_image("app:2")
    batches = 0
    for _ in range(80):
        replaced = harness.status.get("roll", {}).get("pod")
        work(harness, 1)
        batches += "pods" in harness.status.get("roll", {})
        assert not replaced or harness.replicas == 6
    assert batches
    assert serving(harness) == dict.fromkeys(range(6), "app:2")


@pytest.mark.slow
def test_a_replaced_pod_that_has_lost_its_room_stops_no_release_when_it_is_scaled_away():
    harness = Limited(nodes=5, replicas=5, minReadySeconds=3_600)
    settle(harness)
    harness.set_image("app:2")
    work(harness, 12)
    [canary] = (pod for pod in harness.pods.values() if pod.revision == harness.revision)
    assert canary.ordinal == 4
    harness.node_room, canary.node = 4, ""
    harness.now_ms += 180_000
    harness.edit(replicas=4)
    for _ in range(20):
        work(harness, 1)
        assert "stopped" not in harness.status["roll"]
    assert list(serving(harness).values()).count("app:2") == 1
