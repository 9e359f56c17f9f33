"""Updates of the replicated policy and of members' zones and weights."""

from dataclasses import replace
from typing import Any

import pytest

from parti_operator.actions import DescribeMember
from parti_operator.observed import NodeSeen, NodeState
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.settings.member_facts import plan_descriptions, plan_policy
from parti_operator.plan.status.spec_warnings import spec_warnings
from tests.parti_operator.plan.observations import member, pod, state


def test_a_matching_policy_is_not_set_again() -> None:
    assert plan_policy(state()) is None


def test_a_policy_that_differs_is_set() -> None:
    seen = state(spec={"rebalance": {"mode": "Manual"}})
    assert seen.view is not None
    other = state(spec={"rebalance": {"mode": "Auto"}}, view=True)
    assert other.view is not None
    mixed = ClusterState(replace(seen.observed, view=other.view), seen.now_ms)
    made = plan_policy(mixed)
    assert made is not None
    assert not made.policy.rebalance


@pytest.mark.parametrize(("level", "strategy"), [(6, "balanced"), (7, "ordinal")])
def test_the_strategy_ordinal_waits_for_its_level(level: int, strategy: str) -> None:
    seen = state(spec={"placement": {"strategy": "ordinal"}, "rebalance": {"mode": "Manual"}})
    view = replace(state().view, level=level)
    mixed = ClusterState(replace(seen.observed, view=view), seen.now_ms)
    made = plan_policy(mixed)
    assert made is not None
    assert (made.policy.strategy, made.policy.rebalance) == (strategy, False)
    assert any("needs level 7" in text for text in spec_warnings(mixed)) == (level == 6)


def test_votes_are_lowered_only_when_members_have_left() -> None:
    leaving = state(count=5, spec={"replicas": 2, "voters": 3})
    assert leaving.view is not None
    assert leaving.view.policy.voters_max == 3
    assert plan_policy(leaving) is None


def test_nothing_is_updated_without_a_leader() -> None:
    assert plan_policy(state(view=False)) is None
    assert plan_descriptions(state(view=False)) == ()


def test_a_members_zone_comes_from_its_node() -> None:
    assert plan_descriptions(state()) == ()
    seen = state(members=[member(0, zone=""), member(1), member(2)])
    assert plan_descriptions(seen) == (DescribeMember(100, "zone-0", 100),)


def test_an_unknown_zone_is_left_unchanged() -> None:
    members = [member(0, zone="by hand"), member(1), member(2)]
    assert plan_descriptions(state(members=members, nodes=None)) == ()
    unzoned = {f"node-{i}": NodeSeen(f"node-{i}", NodeState.READY, "") for i in range(3)}
    assert plan_descriptions(state(members=members, nodes=unzoned)) == ()


def test_a_members_weight_comes_from_its_ordinal() -> None:
    weights = [{"ordinals": "0-1", "weight": 200}]
    seen = state(spec={"placement": {"weights": weights}})
    assert [(a.member_id, a.capacity) for a in plan_descriptions(seen)] == [(100, 200), (101, 200)]


def test_a_member_without_a_pod_keeps_its_weight() -> None:
    spec: dict[str, Any] = {"placement": {"weightLabel": "size"}}
    members = [member(0), member(1), member(2, capacity=7)]
    assert plan_descriptions(state(members=members, pods=(pod(0), pod(1)), spec=spec)) == ()


def test_a_member_keeps_the_weight_of_its_node_until_its_new_pod_has_one() -> None:
    """Otherwise its share of partitions would change twice with every pod restart."""
    spec: dict[str, Any] = {"placement": {"weightLabel": "size"}}
    members = [member(0), member(1), member(2, capacity=300)]
    pods = (pod(0), pod(1), pod(2, node=""))
    assert plan_descriptions(state(members=members, pods=pods, spec=spec)) == ()


LABELS = {
    "of the pod": ({"size": "300"}, {"size": "7"}, 300),
    "of the node": ({}, {"size": "50"}, 50),
    "neither": ({}, {}, 100),
    "no number": ({"size": "big"}, {}, 100),
    "zero": ({"size": "0"}, {}, 1),
    "too much": ({"size": "5000"}, {}, 1_000),
}


@pytest.mark.parametrize("case", LABELS.values(), ids=LABELS.keys())
def test_a_weight_can_be_a_label(case: tuple[dict[str, str], dict[str, str], int]) -> None:
    of_pod, of_node, capacity = case
    nodes = {f"node-{i}": NodeSeen(f"node-{i}", NodeState.READY, "") for i in range(3)}
    nodes["node-0"] = NodeSeen("node-0", NodeState.READY, "", of_node)
    spec: dict[str, Any] = {"placement": {"weightLabel": "size"}}
    members = [member(0, capacity=1), member(1), member(2)]
    pods = (pod(0, labels=of_pod), pod(1), pod(2))
    made = plan_descriptions(state(members=members, pods=pods, nodes=nodes, spec=spec))
    if capacity == 1:
        assert made == ()
    else:
        assert made == (DescribeMember(100, "zone-0", capacity),)
