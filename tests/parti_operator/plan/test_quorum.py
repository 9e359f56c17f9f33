"""Tables of the quorum: when it is called lost, whom an order obeys, when it is dropped."""

from __future__ import annotations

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
ORDER = {KEY: UID}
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


def test_fewer_replicas_than_voters_are_told() -> None:
    made = plan_quorum(state(count=2))
    assert (made.status, made.reason) == ("True", "VotersLowered")


def test_a_quorum_is_lost_when_nobody_leads_for_a_while() -> None:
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
def test_a_new_quorum_is_no_advice_while_pods_can_be_mended(changes: dict[str, Any]) -> None:
    """Their disks are there: going on without them would lose what they know."""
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
def test_a_new_quorum_is_the_advice_when_a_majority_of_disks_is_gone(
    changes: dict[str, Any],
) -> None:
    pods = (pod(0), pod(1), pod(2))
    made = leaderless(**{"sidecars": FIRST, "pods": pods, **changes})
    assert f"{KEY}={UID}" in made.message


def test_a_learner_that_can_be_mended_does_not_bring_the_quorum_back() -> None:
    status = {**LONG_AGO, "members": VOTERS}
    pods = (pod(0), pod(1, deleting=True), pod(2, deleting=True), pod(3), pod(4))
    assert KEY in leaderless(status=status, sidecars=FIRST, pods=pods, count=5).message


def test_what_we_cannot_reach_is_not_lost() -> None:
    made = leaderless(sidecars={"orders-0": sidecar(0, leader=102)})
    assert (made.status, made.reason) == ("Unknown", "LeaderUnreachable")
    assert leaderless(sidecars={}).reason == "NobodyAnswers"
    assert leaderless(sidecars={}, annotations=ORDER).record is None


def test_the_survivor_is_who_knows_most_and_is_recorded_first() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, commit_index=60)}
    made = leaderless(sidecars=sidecars, annotations=ORDER)
    assert made.record is not None
    assert {name: made.record[name] for name in RECORD} == RECORD
    assert not made.actions
    equal = leaderless(annotations=ORDER)
    assert equal.record is not None
    assert equal.record["pod"] == "orders-0"


def test_a_pod_that_is_to_leave_survives_if_it_knows_most() -> None:
    """A scale-down was under way when the quorum was lost."""
    scaled: dict[str, Any] = {"spec": {"replicas": 2}, "annotations": ORDER}
    pods = (pod(0), pod(1), pod(2))
    sidecars = ALONE | {"orders-2": sidecar(2, leader=0, commit_index=60)}
    made = leaderless(sidecars=sidecars, pods=pods, **scaled)
    assert made.record is not None
    assert made.record["pod"] == "orders-2"
    assert "waits for orders-2" in leaderless(pods=pods, **scaled).message


def test_a_history_that_a_forced_quorum_ended_does_not_survive() -> None:
    present = sidecar(0, leader=0, incarnation=1, commit_index=10)
    former = sidecar(1, leader=0, incarnation=0, commit_index=60)
    made = leaderless(sidecars={"orders-0": present, "orders-1": former}, annotations=ORDER)
    assert made.record is not None
    assert made.record["pod"] == "orders-0"


def test_an_order_waits_for_a_pod_that_runs_and_has_not_answered() -> None:
    """It may know more than those that did, and its disk would be given up."""
    crashing = pod(2, problem=PodProblem("CrashLoopBackOff", container="app"))
    for silent, nodes in ((pod(2), None), (crashing, state().observed.nodes)):
        made = leaderless(annotations=ORDER, pods=(pod(0), pod(1), silent), nodes=nodes)
        assert (made.status, made.record) == ("False", None)
        assert "waits for orders-2" in made.message


@pytest.mark.parametrize(
    "changes",
    [
        {"deleting": True},
        {"node": ""},
        {"problem": PodProblem("CrashLoopBackOff", container=names.SIDECAR_CONTAINER)},
        {"creating_since": ago(CREATING_MS_MAX)},  # its volume does not come
        {"node": "node-9"},  # which is gone
        {"node": "node-8"},  # which is silent
    ],
)
def test_an_order_does_not_wait_for_a_pod_that_is_known_to_be_away(changes: dict[str, Any]) -> None:
    nodes = {f"node-{n}": NodeSeen(f"node-{n}", NodeState.READY, "") for n in range(3)}
    nodes["node-8"] = NodeSeen("node-8", NodeState.UNREACHABLE, "")
    away = pod(2, **changes)
    made = leaderless(annotations=ORDER, pods=(pod(0), pod(1), away), nodes=nodes)
    assert made.record is not None


def test_a_removed_member_does_not_survive() -> None:
    former = sidecar(1, leader=0, state=SidecarState.REMOVED, commit_index=60)
    made = leaderless(annotations=ORDER, sidecars=ALONE | {"orders-1": former})
    assert made.record is not None
    assert made.record["pod"] == "orders-0"
    assert (
        leaderless(annotations=ORDER, sidecars={"orders-1": former}, pods=PODS[1:]).record is None
    )


def test_an_order_waits_until_the_quorum_is_called_lost() -> None:
    assert leaderless(annotations=ORDER, status={}).record is None


def test_another_value_is_no_order() -> None:
    made = leaderless(annotations={KEY: "yes"})
    assert made.record is None
    assert any("uid" in event.message for event in made.events)


def test_only_the_recorded_survivor_is_told() -> None:
    status = {**LONG_AGO, "forcedQuorum": RECORD}
    made = leaderless(status=status, annotations=ORDER)
    assert made.actions == (ForceNewQuorum("orders-1", "pod-1", UID, 0),)
    away = leaderless(status=status, annotations=ORDER, sidecars={"orders-0": ALONE["orders-0"]})
    assert not away.actions
    assert away.record == RECORD


def test_a_survivor_that_obeyed_is_not_told_again() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, incarnation=1)}
    made = leaderless(
        status={**LONG_AGO, "forcedQuorum": RECORD}, annotations=ORDER, sidecars=sidecars
    )
    assert not made.actions
    assert made.record == RECORD


def test_a_survivor_with_another_disk_is_none() -> None:
    sidecars = ALONE | {"orders-1": sidecar(1, leader=0, member_id=77)}
    made = leaderless(
        status={**LONG_AGO, "forcedQuorum": RECORD}, annotations=ORDER, sidecars=sidecars
    )
    assert not made.actions
    assert made.record is None


def test_an_order_that_was_taken_back_is_forgotten() -> None:
    made = leaderless(status={**LONG_AGO, "forcedQuorum": RECORD})
    assert not made.actions
    assert made.record is None


def led(incarnation: int, count: int = 3, **changes: Any) -> Quorum:
    status = {"clusterID": UID, "forcedQuorum": RECORD}
    members = [member(ordinal) for ordinal in range(count)]
    seen = observed(members=members, count=3, status=status, annotations=ORDER, **changes)
    assert seen.view is not None
    view = replace(seen.view, incarnation=incarnation)
    return plan_quorum(ClusterState(replace(seen, view=view), NOW_MS))


def test_the_order_ends_when_all_have_joined() -> None:
    waiting = led(1, count=1, pods=(pod(0), pod(1), pod(2)))
    assert (waiting.record, waiting.actions) == (RECORD, ())
    made = led(1)
    assert made.record is None
    assert made.actions == (ClearAnnotation(KEY, UID),)


def test_the_order_is_dropped_when_the_former_quorum_comes_back() -> None:
    made = led(0)
    assert made.record is None
    assert made.actions == (ClearAnnotation(KEY, UID),)


def test_an_order_without_need_is_dropped() -> None:
    made = plan_quorum(state(annotations=ORDER))
    assert made.actions == (ClearAnnotation(KEY, UID),)
    assert made.record is None
