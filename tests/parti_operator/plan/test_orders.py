"""What people can order, and what is left for them to decide: on the model world."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.names import ConditionType
from parti_operator.observed import ChildKey, Intent, NodeState
from parti_operator.plan import plan
from parti_operator.plan.model.progress import stall_after_ms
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
    """Disks and pods, all at once and for good."""
    for ordinal in ordinals:
        harness.claims[ordinal].deleting = True
        harness.pods[ordinal].ending = 1
        harness.pods[ordinal].down = 99
    harness.tick()


def done(harness: Harness, word: str) -> list[str]:
    return [line for line in harness.log if word in line]


# --- a quorum that is lost


def test_a_lost_quorum_is_told_and_never_repaired_by_itself(harness: Harness) -> None:
    lose(harness, 1, 2)
    work(harness, 200)
    assert condition(harness, ConditionType.QUORUM_HEALTHY)["reason"] == "QuorumLost"
    assert UID in condition(harness, ConditionType.QUORUM_HEALTHY)["message"]
    assert condition(harness, ConditionType.DEGRADED)["status"] == "True"
    assert harness.status["phase"] == "Degraded"
    assert not done(harness, "ForceNewQuorum")


def test_an_order_with_the_uid_forms_a_new_quorum_of_all_pods(harness: Harness) -> None:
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


def test_an_order_with_another_value_is_not_obeyed(harness: Harness) -> None:
    lose(harness, 1, 2)
    work(harness, 80)
    harness.annotate(FORCE, "yes please")
    work(harness, 50)
    assert not done(harness, "ForceNewQuorum")
    assert FORCE in harness.resource["metadata"]["annotations"]


def test_an_order_is_dropped_when_there_is_a_quorum(harness: Harness) -> None:
    harness.annotate(FORCE, UID)
    settle(harness)
    assert not done(harness, "ForceNewQuorum")
    assert FORCE not in harness.resource["metadata"]["annotations"]


def test_an_order_that_is_taken_back_before_it_was_carried_out_is_forgotten(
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


# --- drains that do not end


def stuck(harness: Harness) -> None:
    """Nobody is left to receive: the applications of those who stay lose their workers."""
    for ordinal in (0, 1):
        harness.pods[ordinal].broken = True
    work(harness, 5)
    harness.edit(replicas=2)


def test_a_drain_without_a_receiver_waits_and_says_so(harness: Harness) -> None:
    stuck(harness)
    assert harness.cluster is not None
    owned = harness.cluster.owned(harness.pods[2].disk.member_id)
    assert owned == 8
    work(harness, 2 * stall_after_ms(2_000) // TICK_MS)
    assert harness.cluster.owned(harness.pods[2].disk.member_id) == owned
    assert condition(harness, ConditionType.DEGRADED)["reason"] == "DrainStalled"
    assert "no remaining member" in condition(harness, ConditionType.DEGRADED)["message"]
    assert harness.replicas == 3


def test_the_override_lets_a_stalled_drain_go_on_and_goes_with_it(harness: Harness) -> None:
    stuck(harness)
    work(harness, 2 * stall_after_ms(2_000) // TICK_MS)
    harness.annotate(SKIP, "true")
    work(harness, 60)
    assert harness.replicas == 2
    assert harness.cluster is not None
    assert len(harness.cluster.members) == 2
    assert SKIP not in harness.resource["metadata"]["annotations"]


def test_the_override_changes_nothing_for_a_drain_that_goes_on(harness: Harness) -> None:
    harness.annotate(SKIP, "true")
    harness.edit(replicas=2)
    settle(harness)
    assert harness.replicas == 2
    assert SKIP not in harness.resource["metadata"]["annotations"]


# --- disks that were kept


def test_a_recreated_cluster_goes_on_with_the_disks_that_were_kept(harness: Harness) -> None:
    again = Harness(uid="another-uid")
    again.claims = harness.claims
    again.cluster = harness.cluster
    settle(again)
    assert again.status["clusterID"] == UID
    assert not again.founded
    assert {claim.cluster_id for claim in again.claims.values()} == {UID}


def test_disks_of_two_clusters_are_left_to_a_person(harness: Harness) -> None:
    again = Harness(uid="another-uid")
    again.claims = harness.claims
    again.claims[1].cluster_id = "a-third-one"
    work(again, 5)
    assert condition(again, ConditionType.DEGRADED)["reason"] == "BootstrapRefused"
    assert not again.children


def test_a_cluster_whose_disks_are_all_gone_is_not_founded_again(harness: Harness) -> None:
    lose(harness, 0, 1, 2)
    work(harness, 100)
    assert condition(harness, ConditionType.DEGRADED)["reason"] == "BootstrapRefused"
    assert len(harness.founded) == 1


# --- other words of people


def test_a_paused_cluster_is_looked_at_and_left_alone(harness: Harness) -> None:
    harness.edit(paused=True, replicas=5)
    work(harness, 5)
    assert harness.replicas == 3
    assert harness.status["phase"] == "Paused"
    assert condition(harness, ConditionType.PAUSED)["status"] == "True"
    harness.edit(paused=False)
    settle(harness)
    assert harness.replicas == 5


def test_a_pause_in_the_middle_of_a_roll_leaves_every_member_serving(harness: Harness) -> None:
    """Whenever it comes."""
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


def test_a_pause_says_what_it_holds_back(harness: Harness) -> None:
    harness.edit(paused=True)
    work(harness, 2)
    assert "nothing is held back" in condition(harness, ConditionType.PAUSED)["message"]
    rebalance = {"mode": "Manual", "maxConcurrentMoves": 16}
    harness.edit(replicas=5, rebalance=rebalance, service={"annotations": {"a": "b"}})
    work(harness, 2)
    said = condition(harness, ConditionType.PAUSED)["message"]
    assert "from 3 to 5 pods" in said
    assert "changes of Service orders" in said
    assert "a new policy" in said


def test_a_person_s_drain_stays_while_the_operator_scales_and_rolls(harness: Harness) -> None:
    assert harness.cluster is not None
    member = harness.pods[1].disk.member_id
    harness.cluster.members[member].intent = Intent.DRAIN
    harness.edit(replicas=4)
    settle(harness)
    harness.set_image("example/orders:2")
    settle(harness)
    assert harness.cluster.members[member].intent is Intent.DRAIN


def test_an_object_of_somebody_else_is_not_taken_over(harness: Harness) -> None:
    state = harness.observe(harness.objects(), harness.said(), live=True)
    made = plan(replace(state, foreign=(ChildKey("Service", "orders"),)), harness.now_ms)
    assert not made.actions
    rows = {row["type"]: row for row in made.status["conditions"]}
    assert rows["Degraded"]["reason"] == "NameConflict"
    assert "Service orders" in rows["Degraded"]["message"]
    assert "spec.names.service" in rows["Degraded"]["message"]


def test_a_removal_that_was_judged_by_an_older_state_is_refused(harness: Harness) -> None:
    assert harness.cluster is not None
    with pytest.raises(RefusedError, match="CONFLICT"):
        harness.cluster.set_intent(3, Intent.REMOVE, harness.cluster.config_index - 1)
