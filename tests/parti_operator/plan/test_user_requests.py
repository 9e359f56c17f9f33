"""User requests, and situations left for users to decide, on the model harness."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.names import ConditionType
from parti_operator.observed import ChildKey, Intent, NodeState
from parti_operator.plan import plan
from parti_operator.plan.model.progress import STALL_MS_MIN
from tests.parti_operator.plan.model_cluster import TICK_MS, RefusedError
from tests.parti_operator.plan.model_harness import UID, Harness
from tests.parti_operator.plan.model_operator import run, settle

FORCE = names.FORCE_NEW_QUORUM_ANNOTATION
SKIP = names.SKIP_DRAIN_CHECK_ANNOTATION


@pytest.fixture
def harness() -> Harness:
    harness = Harness()
    settle(harness)
    return harness


def condition(harness: Harness, kind: ConditionType) -> Mapping[str, Any]:
    rows = {row["type"]: row for row in harness.status["conditions"]}
    row: Mapping[str, Any] = rows[kind]
    return row


def work(harness: Harness, passes: int) -> None:
    for _ in range(passes):
        run(harness)
        harness.tick()


def lose(harness: Harness, *ordinals: int) -> None:
    """Permanently destroy the disks and pods of these ordinals, all at once."""
    for ordinal in ordinals:
        harness.claims[ordinal].deleting = True
        harness.pods[ordinal].ending = 1
        harness.pods[ordinal].down = 99
    harness.tick()


def done(harness: Harness, word: str) -> list[str]:
    return [line for line in harness.log if word in line]


# --- a lost quorum


@pytest.mark.slow
def test_a_lost_quorum_is_reported_and_never_forced_automatically(harness: Harness) -> None:
    lose(harness, 1, 2)
    work(harness, 200)
    assert condition(harness, ConditionType.QUORUM_HEALTHY)["reason"] == "QuorumLost"
    assert UID in condition(harness, ConditionType.QUORUM_HEALTHY)["message"]
    assert condition(harness, ConditionType.DEGRADED)["status"] == "True"
    assert harness.status["phase"] == "Degraded"
    assert not done(harness, "ForceNewQuorum")


@pytest.mark.slow
def test_a_force_request_with_the_uid_forms_a_new_quorum_of_all_pods(harness: Harness) -> None:
    lose(harness, 1, 2)
    work(harness, 80)
    harness.annotate(FORCE, UID)
    settle(harness)
    cluster = harness.cluster
    assert cluster is not None
    assert cluster.incarnation == 1
    assert len(done(harness, "ForceNewQuorum")) == 1
    assert sorted(m.name for m in cluster.members.values()) == ["orders-0", "orders-1", "orders-2"]
    assert FORCE not in harness.resource["metadata"]["annotations"]
    assert "forcedQuorum" not in harness.status


@pytest.mark.slow
def test_a_former_voter_that_comes_back_after_the_force_gets_a_new_disk(harness: Harness) -> None:
    away = {harness.pods[o].node for o in (1, 2)}
    for node in away:
        harness.nodes[node] = NodeState.UNREACHABLE
    work(harness, 80)
    harness.annotate(FORCE, UID)
    work(harness, 30)
    for node in away:
        harness.nodes[node] = NodeState.READY
    settle(harness)
    assert harness.cluster is not None
    assert {pod.disk.incarnation for pod in harness.pods.values()} == {1}
    assert len(harness.cluster.members) == 3


@pytest.mark.slow
def test_a_force_request_with_another_value_is_ignored(harness: Harness) -> None:
    lose(harness, 1, 2)
    work(harness, 80)
    harness.annotate(FORCE, "yes please")
    work(harness, 50)
    assert not done(harness, "ForceNewQuorum")
    assert FORCE in harness.resource["metadata"]["annotations"]


def test_a_force_request_is_dropped_when_there_is_a_quorum(harness: Harness) -> None:
    harness.annotate(FORCE, UID)
    settle(harness)
    assert not done(harness, "ForceNewQuorum")
    assert FORCE not in harness.resource["metadata"]["annotations"]


@pytest.mark.slow
def test_a_force_request_can_be_withdrawn_before_it_runs(
    harness: Harness,
) -> None:
    lose(harness, 1, 2)
    work(harness, 80)
    harness.annotate(FORCE, UID)
    run(harness)  # writes the record
    assert "forcedQuorum" in harness.status
    harness.annotate(FORCE, None)
    work(harness, 50)
    assert not done(harness, "ForceNewQuorum")
    assert "forcedQuorum" not in harness.status


# --- stalled drains


def stuck(harness: Harness) -> None:
    """Start a scale-down in which no remaining member has a worker to take partitions."""
    for ordinal in (0, 1):
        harness.pods[ordinal].broken = True
    work(harness, 5)
    harness.edit(replicas=2)


@pytest.mark.slow
def test_a_drain_without_a_target_waits_and_is_reported(harness: Harness) -> None:
    stuck(harness)
    assert harness.cluster is not None
    owned = harness.cluster.owned(harness.pods[2].disk.member_id)
    assert owned == 8
    work(harness, 3 * STALL_MS_MIN // 2 // TICK_MS)
    assert harness.cluster.owned(harness.pods[2].disk.member_id) == owned
    assert condition(harness, ConditionType.DEGRADED)["reason"] == "DrainStalled"
    assert "no remaining member" in condition(harness, ConditionType.DEGRADED)["message"]
    assert harness.replicas == 3


@pytest.mark.slow
def test_skip_drain_check_unblocks_a_stalled_drain_and_is_then_removed(harness: Harness) -> None:
    stuck(harness)
    work(harness, 2 * STALL_MS_MIN // TICK_MS)
    harness.annotate(SKIP, "true")
    work(harness, 60)
    assert harness.replicas == 2
    assert harness.cluster is not None
    assert len(harness.cluster.members) == 2
    assert SKIP not in harness.resource["metadata"]["annotations"]


def test_skip_drain_check_does_not_affect_a_progressing_drain(harness: Harness) -> None:
    harness.annotate(SKIP, "true")
    harness.edit(replicas=2)
    settle(harness)
    assert harness.replicas == 2
    assert SKIP not in harness.resource["metadata"]["annotations"]


# --- retained disks


def test_a_recreated_cluster_continues_on_retained_disks(harness: Harness) -> None:
    again = Harness(uid="another-uid")
    again.claims = harness.claims
    again.cluster = harness.cluster
    settle(again)
    assert again.status["clusterID"] == UID
    assert not again.founded
    assert {claim.cluster_id for claim in again.claims.values()} == {UID}


def test_disks_of_two_clusters_refuse_the_bootstrap(harness: Harness) -> None:
    again = Harness(uid="another-uid")
    again.claims = harness.claims
    again.claims[1].cluster_id = "a-third-one"
    work(again, 5)
    assert condition(again, ConditionType.DEGRADED)["reason"] == "BootstrapRefused"
    assert not again.children


@pytest.mark.slow
def test_a_cluster_that_lost_all_disks_is_not_bootstrapped_again(harness: Harness) -> None:
    lose(harness, 0, 1, 2)
    work(harness, 100)
    assert condition(harness, ConditionType.DEGRADED)["reason"] == "BootstrapRefused"
    assert len(harness.founded) == 1


# --- pauses, user intents and conflicts


def test_a_paused_cluster_gets_a_status_but_no_changes(harness: Harness) -> None:
    harness.edit(paused=True, replicas=5)
    work(harness, 5)
    assert harness.replicas == 3
    assert harness.status["phase"] == "Paused"
    assert condition(harness, ConditionType.PAUSED)["status"] == "True"
    harness.edit(paused=False)
    settle(harness)
    assert harness.replicas == 5


@pytest.mark.slow
def test_a_pause_in_the_middle_of_a_roll_leaves_every_member_serving(harness: Harness) -> None:
    """The pause is tried at many points of the roll."""
    for passes in range(1, 40, 3):
        harness.set_image(f"example/orders:{passes}")
        work(harness, passes)
        harness.edit(paused=True)
        work(harness, 40)
        cluster = harness.cluster
        assert cluster is not None
        assert {member.intent for member in cluster.members.values()} == {Intent.NONE}
        assert all(cluster.owned(member) for member in cluster.members), passes
        paused = condition(harness, ConditionType.PAUSED)["message"]
        outdated = sum(pod.revision != harness.revision for pod in harness.pods.values())
        assert (f"{outdated} of 3 pods have an older revision" in paused) == bool(outdated)
        harness.edit(paused=False)
        settle(harness)
        assert {pod.revision for pod in harness.pods.values()} == {harness.revision}


def test_a_pause_lists_the_changes_that_it_holds_back(harness: Harness) -> None:
    harness.edit(paused=True)
    work(harness, 2)
    assert "nothing is held back" in condition(harness, ConditionType.PAUSED)["message"]
    rebalance = {"mode": "Manual", "maxConcurrentMoves": 16}
    harness.edit(replicas=5, rebalance=rebalance, service={"annotations": {"a": "b"}})
    work(harness, 2)
    message = condition(harness, ConditionType.PAUSED)["message"]
    assert "from 3 to 5 pods" in message
    assert "changes of Service orders" in message
    assert "a new policy" in message


@pytest.mark.slow
def test_a_users_drain_survives_scaling_and_rolling(harness: Harness) -> None:
    assert harness.cluster is not None
    member = harness.pods[1].disk.member_id
    harness.cluster.members[member].intent = Intent.DRAIN
    harness.edit(replicas=4)
    settle(harness)
    harness.set_image("example/orders:2")
    settle(harness)
    assert harness.cluster.members[member].intent is Intent.DRAIN


def test_a_foreign_object_is_not_taken_over(harness: Harness) -> None:
    state = harness.observe(harness.objects(), harness.replies(), live=True)
    made = plan(replace(state, foreign=(ChildKey("Service", "orders"),)), harness.now_ms)
    assert not made.actions
    rows = {row["type"]: row for row in made.status["conditions"]}
    assert rows["Degraded"]["reason"] == "NameConflict"
    assert "Service orders" in rows["Degraded"]["message"]
    assert "spec.names.service" in rows["Degraded"]["message"]


def test_a_removal_with_a_stale_config_index_is_rejected(harness: Harness) -> None:
    assert harness.cluster is not None
    with pytest.raises(RefusedError, match="CONFLICT"):
        harness.cluster.set_intent(3, Intent.REMOVE, harness.cluster.config_index - 1)
