"""Voters move apart when they share a node, by the real leader's rules, or the status warns."""

from dataclasses import replace

import pytest

from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_operator import settle


class Zoned(Harness):
    """A model whose node number N lies in `zones[N]`; None: the operator may not read nodes."""

    zones: str | None = None

    def observe(self, objects, replies, *, live):
        seen = super().observe(objects, replies, live=live)
        if self.zones is None:
            return replace(seen, nodes=None)
        zones = [zone.strip() for zone in self.zones]
        nodes = {
            name: replace(each, zone=zones[int(name[-1])]) for name, each in seen.nodes.items()
        }
        return replace(seen, nodes=nodes)


def crowded(replicas, zones):
    """Return a settled cluster after a node's drain has moved a voter to another voter's node."""
    harness = Zoned(replicas=replicas)
    harness.zones = zones
    settle(harness)
    for member in harness.cluster.members.values():
        member.node = ""
    first, second, _ = (int(voter.name[-1]) for voter in harness.cluster.voters())
    harness.pods[second].node = harness.claims[second].node = harness.pods[first].node
    settle(harness)
    return harness


@pytest.mark.slow_cases
@pytest.mark.parametrize("zones", [None, "    ", "aaaa", "aabb", "aaab", "abcd"], ids=repr)
def test_a_vote_moves_to_a_learner_on_another_node(zones):
    harness = crowded(4, zones)
    nodes = {harness.pods[int(voter.name[-1])].node for voter in harness.cluster.voters()}
    assert (len(nodes), harness.status.get("warnings")) == (3, None)
    for member in harness.cluster.members.values():
        node = harness.pods[int(member.name[-1])].node
        assert member.node == node
        assert member.zone == (zones or "    ")[int(node[-1])].strip()


def test_a_zone_that_was_stored_in_place_of_a_node_is_replaced():
    harness = crowded(4, None)
    for member in harness.cluster.members.values():
        member.zone = f"node:{member.node}"
    settle(harness)
    assert {member.zone for member in harness.cluster.members.values()} == {""}


def test_without_a_learner_the_status_names_the_voters_and_their_node():
    [warning] = crowded(3, "aaaa").status["warnings"]
    assert "orders-0, orders-1 share node node-0, whose loss stops the cluster" in warning
    assert "evict one of them" in warning


@pytest.mark.parametrize("reads_nodes", [True, False])
def test_on_a_single_node_the_status_advises_no_eviction(reads_nodes):
    class Single(Harness):
        def observe(self, objects, replies, *, live):
            seen = super().observe(objects, replies, live=live)
            pods = tuple(replace(pod, node="only") for pod in seen.pods)
            nodes = {"only": replace(seen.nodes["node-0"], name="only")} if seen.nodes else {}
            return replace(seen, pods=pods, nodes=nodes if reads_nodes else None)

    settle(harness := Single(replicas=3))
    [warning] = harness.status["warnings"]
    assert "share node only, whose loss stops the cluster" in warning
    assert "evict" not in warning
