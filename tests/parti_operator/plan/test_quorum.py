"""When the quorum counts as lost, which survivor a force request picks, and when it is dropped."""

from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import ClearAnnotation, ForceNewQuorum
from parti_operator.observed import NodeSeen, NodeState, PodProblem, SidecarState
from parti_operator.plan.membership.quorum import LOST_AFTER_MS, Quorum, plan_quorum
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import CREATING_MS_MAX
from tests.parti_operator.plan.observations import (
    NOW_MS,
    UID,
    ago,
    blank,
    claim,
    member,
    observed,
    pod,
    sidecar,
    state,
)

KEY = names.FORCE_NEW_QUORUM_ANNOTATION
REQUEST = {KEY: UID}
LONG_AGO = {"leaderlessSince": ago(LOST_AFTER_MS + 1_000)}
RECORD = {"pod": "orders-1", "podUID": "pod-1", "memberID": f"{101:016x}", "incarnation": 0}
ALONE = {f"orders-{ordinal}": sidecar(ordinal, leader=0) for ordinal in (0, 1)}
PODS = (pod(0), pod(1), pod(2, deleting=True))


def leaderless(**changes: Any) -> Quorum:
    status = {"clusterID": UID, **changes.pop("status", LONG_AGO)}
    return plan_quorum(
        state(view=False, status=status, **{"sidecars": ALONE, "pods": PODS, **changes})
    )


def test_a_leader_is_a_healthy_quorum() -> None:
    assert (plan_quorum(state()).status, plan_quorum(state()).reason) == ("True", "LeaderElected")


def test_fewer_replicas_than_voters_are_reported() -> None:
    made = plan_quorum(state(count=2))
    assert (made.status, made.reason) == ("True", "VotersLowered")


def test_a_quorum_is_lost_after_a_while_without_a_leader() -> None:
    first = leaderless(status={})
    assert (first.status, first.reason) == ("Unknown", "NoLeader")
    assert first.leaderless_since == ago(0)
    soon = leaderless(status={"leaderlessSince": ago(LOST_AFTER_MS - 2_000)})
    assert soon.status == "Unknown"
    assert (leaderless().status, leaderless().reason) == ("False", "QuorumLost")
    assert f"{KEY}={UID}" in leaderless().message


VOTERS = [{"name": f"orders-{ordinal}", "role": "voter"} for ordinal in range(3)]
FIRST = {"orders-0": ALONE["orders-0"]}


@pytest.mark.parametrize(
    "changes",
    [
        {"problem": PodProblem("CrashLoopBackOff", container=names.SIDECAR_CONTAINER)},
        {"problem": PodProblem("ImagePullBackOff", container=names.SIDECAR_CONTAINER)},
        {"problem": PodProblem("Unschedulable"), "node": ""},
        {},  # it runs for a moment, between two crashes
    ],
    ids=str,
)
def test_forcing_is_not_advised_while_pods_can_recover(changes: dict[str, Any]) -> None:
    """Their disks are intact, and forcing a quorum without them would lose their entries."""
    for status in (LONG_AGO, {**LONG_AGO, "members": VOTERS}):
        made = leaderless(status=status, sidecars=FIRST, pods=(pod(0), pod(1, **changes), pod(2)))
        assert (made.status, made.reason) == ("False", "QuorumLost")
        assert KEY not in made.message
        assert "orders-1, orders-2" in made.message
        assert KEY not in made.events[0].message


@pytest.mark.parametrize(
    "changes",
    [
        {"pods": (pod(0), pod(1, sidecar_exit_code=3), pod(2, sidecar_exit_code=3))},
        {"claims": (claim(0), claim(1, deleting=True))},
        {"nodes": {"node-0": NodeSeen("node-0", NodeState.READY, "")}},
        {"sidecars": FIRST | {f"orders-{n}": blank(n) for n in (1, 2)}},
    ],
    ids=["damaged", "no claims", "nodes gone", "new disks"],
)
def test_forcing_is_advised_when_a_majority_of_disks_is_gone(
    changes: dict[str, Any],
) -> None:
    pods = (pod(0), pod(1), pod(2))
    made = leaderless(**{"sidecars": FIRST, "pods": pods, **changes})
    assert f"{KEY}={UID}" in made.message


def test_a_recoverable_learner_does_not_count_towards_the_quorum() -> None:
    status = {**LONG_AGO, "members": VOTERS}
    pods = (pod(0), pod(1, deleting=True), pod(2, deleting=True), pod(3), pod(4))
    assert KEY in leaderless(status=status, sidecars=FIRST, pods=pods, count=5).message


def test_pods_that_may_have_taken_over_votes_are_named_before_forcing_is_advised() -> None:
    """Two voters stopped after the last status, and their successors now fail to start."""
    status = {**LONG_AGO, "members": VOTERS}
    crash = PodProblem("CrashLoopBackOff", container=names.SIDECAR_CONTAINER)
    stopped = (pod(1, deleting=True), pod(2, deleting=True))
    pods = (pod(0), *stopped, pod(3, problem=crash), pod(4, problem=crash))
    message = leaderless(status=status, sidecars=FIRST, pods=pods, count=5).message
    assert "orders-3, orders-4" in message.partition(KEY)[0]
    assert "orders-1" not in message


def test_an_unreachable_cluster_has_not_lost_its_quorum() -> None:
    made = leaderless(sidecars={"orders-0": sidecar(0, leader=102)})
    assert (made.status, made.reason) == ("Unknown", "LeaderUnreachable")
    assert leaderless(sidecars={}).reason == "NobodyAnswers"
    assert leaderless(sidecars={}, annotations=REQUEST).record is None


def test_the_survivor_has_the_highest_commit_index_and_is_recorded_first() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, commit_index=60)}
    made = leaderless(sidecars=sidecars, annotations=REQUEST)
    assert made.record is not None
    assert {name: made.record[name] for name in RECORD} == RECORD
    assert not made.actions
    equal = leaderless(annotations=REQUEST)
    assert equal.record is not None
    assert equal.record["pod"] == "orders-0"


def test_a_leaving_pod_survives_if_it_has_the_highest_commit_index() -> None:
    """A scale-down was under way when the quorum was lost."""
    scaled: dict[str, Any] = {"spec": {"replicas": 2}, "annotations": REQUEST}
    pods = (pod(0), pod(1), pod(2))
    sidecars = ALONE | {"orders-2": sidecar(2, leader=0, commit_index=60)}
    made = leaderless(sidecars=sidecars, pods=pods, **scaled)
    assert made.record is not None
    assert made.record["pod"] == "orders-2"
    assert "waits for orders-2" in leaderless(pods=pods, **scaled).message


def test_a_member_of_an_older_incarnation_is_not_the_survivor() -> None:
    present = sidecar(0, leader=0, incarnation=1, commit_index=10)
    former = sidecar(1, leader=0, incarnation=0, commit_index=60)
    made = leaderless(sidecars={"orders-0": present, "orders-1": former}, annotations=REQUEST)
    assert made.record is not None
    assert made.record["pod"] == "orders-0"


def test_forcing_waits_for_a_running_pod_that_has_not_answered() -> None:
    """Its log may be the longest, and its disk would be discarded."""
    crashing = pod(2, problem=PodProblem("CrashLoopBackOff", container="app"))
    for silent, nodes in ((pod(2), None), (crashing, state().observed.nodes)):
        made = leaderless(annotations=REQUEST, pods=(pod(0), pod(1), silent), nodes=nodes)
        assert (made.status, made.record) == ("False", None)
        assert "waits for orders-2" in made.message


@pytest.mark.parametrize(
    "changes",
    [
        {"deleting": True},
        {"node": ""},
        {"problem": PodProblem("CrashLoopBackOff", container=names.SIDECAR_CONTAINER)},
        {"creating_since": ago(CREATING_MS_MAX)},  # its volume never attaches
        {"node": "node-9"},  # a deleted node
        {"node": "node-8"},  # an unreachable node
    ],
)
def test_forcing_does_not_wait_for_a_pod_that_is_known_to_be_down(changes: dict[str, Any]) -> None:
    nodes = {f"node-{n}": NodeSeen(f"node-{n}", NodeState.READY, "") for n in range(3)}
    nodes["node-8"] = NodeSeen("node-8", NodeState.UNREACHABLE, "")
    away = pod(2, **changes)
    made = leaderless(annotations=REQUEST, pods=(pod(0), pod(1), away), nodes=nodes)
    assert made.record is not None


def test_a_removed_member_is_not_the_survivor() -> None:
    former = sidecar(1, leader=0, state=SidecarState.REMOVED, commit_index=60)
    made = leaderless(annotations=REQUEST, sidecars=ALONE | {"orders-1": former})
    assert made.record is not None
    assert made.record["pod"] == "orders-0"
    assert (
        leaderless(annotations=REQUEST, sidecars={"orders-1": former}, pods=PODS[1:]).record is None
    )


def test_forcing_waits_until_the_quorum_counts_as_lost() -> None:
    assert leaderless(annotations=REQUEST, status={}).record is None


def test_a_force_request_must_have_the_uid_as_its_value() -> None:
    made = leaderless(annotations={KEY: "yes"})
    assert made.record is None
    assert any("uid" in event.message for event in made.events)


def test_only_the_recorded_survivor_is_forced() -> None:
    status = {**LONG_AGO, "forcedQuorum": RECORD}
    made = leaderless(status=status, annotations=REQUEST)
    assert made.actions == (ForceNewQuorum("orders-1", "pod-1", UID, 0),)
    away = leaderless(status=status, annotations=REQUEST, sidecars={"orders-0": ALONE["orders-0"]})
    assert not away.actions
    assert away.record == RECORD


def test_a_forced_survivor_is_not_forced_again() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, incarnation=1)}
    made = leaderless(
        status={**LONG_AGO, "forcedQuorum": RECORD}, annotations=REQUEST, sidecars=sidecars
    )
    assert not made.actions
    assert made.record == RECORD


def test_a_survivor_with_a_new_disk_is_not_forced() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, member_id=77)}
    made = leaderless(
        status={**LONG_AGO, "forcedQuorum": RECORD}, annotations=REQUEST, sidecars=sidecars
    )
    assert not made.actions
    assert made.record is None


def test_a_withdrawn_force_request_is_forgotten() -> None:
    made = leaderless(status={**LONG_AGO, "forcedQuorum": RECORD})
    assert not made.actions
    assert made.record is None


def led(incarnation: int, count: int = 3, **changes: Any) -> Quorum:
    status = {"clusterID": UID, "forcedQuorum": RECORD}
    members = [member(ordinal) for ordinal in range(count)]
    seen = observed(members=members, count=3, status=status, annotations=REQUEST, **changes)
    assert seen.view is not None
    view = replace(seen.view, incarnation=incarnation)
    return plan_quorum(ClusterState(replace(seen, view=view), NOW_MS))


def test_the_force_request_is_cleared_when_all_have_joined() -> None:
    waiting = led(1, count=1, pods=(pod(0), pod(1), pod(2)))
    assert (waiting.record, waiting.actions) == (RECORD, ())
    made = led(1)
    assert made.record is None
    assert made.actions == (ClearAnnotation(KEY, UID),)


def test_the_force_request_is_dropped_when_the_old_quorum_returns() -> None:
    made = led(0)
    assert made.record is None
    assert made.actions == (ClearAnnotation(KEY, UID),)


def test_an_unnecessary_force_request_is_dropped() -> None:
    made = plan_quorum(state(annotations=REQUEST))
    assert made.actions == (ClearAnnotation(KEY, UID),)
    assert made.record is None


@pytest.mark.parametrize("reads_nodes", [True, False])
def test_the_taint_of_a_dead_node_is_advised_before_a_forced_quorum(reads_nodes) -> None:
    dead = (pod(each, node="dead", node_is_silent=not reads_nodes) for each in (1, 2))
    nodes = {"dead": NodeSeen("dead", NodeState.UNREACHABLE, "")} if reads_nodes else None
    pods = (pod(0), *(replace(each, deleting=True) for each in dead))
    message = leaderless(pods=pods, sidecars=FIRST, nodes=nodes).message
    assert message.index("node dead") < message.index("out-of-service") < message.index(KEY)
