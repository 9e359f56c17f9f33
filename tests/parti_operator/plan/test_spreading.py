"""When the operator evicts a voter from a node that has a majority, and when it only reports it."""

import pickle
from dataclasses import replace
from functools import cache

import pytest

from parti_operator.kube.parsing import node_seen
from parti_operator.observed import Intent, NodeState
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.usable_nodes import SEEN_NODES_MAX, is_tied_to_node, usable_nodes
from parti_operator.plan.settings.spreading import CALM_MS, EVICTION_MS_MAX, RETRIES_MS
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.model_cluster import RefusedError
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_operator import run, settle
from tests.parti_operator.plan.model_scheduler import Scheduler
from tests.parti_operator.plan.node_checks import alert_fires, check_at_rest, rest
from tests.parti_operator.plan.observations import NOW_MS, claim, observed, state


@cache
def _settled(reads_nodes):
    harness = Harness(nodes=3, replicas=3)
    harness.scheduler = Scheduler(reads_nodes=reads_nodes)
    settle(harness)
    return pickle.dumps(harness)


def crowded(nodes=(0, 0, 1), *, reads_nodes=True):
    """Return a cluster that was spread over three nodes, and now has its pods on these."""
    harness = pickle.loads(_settled(reads_nodes))
    for ordinal, node in enumerate(f"node-{number}" for number in nodes):
        harness.pods[ordinal].node = harness.claims[ordinal].node = node
        harness.scheduler.last_nodes[ordinal] = node
    return harness


def operate(harness, passes, apart_ms=CALM_MS):
    for _ in range(passes):
        run(harness)
        harness.tick()
        harness.now_ms += apart_ms


def intents(harness):
    members = harness.cluster.members.values()
    return {each.name: each.intent for each in members if each.intent is not Intent.NONE}


@pytest.mark.slow_cases
@pytest.mark.parametrize("reads_nodes", [True, False])
@pytest.mark.parametrize(
    ("nodes", "evicted"), [((0, 0, 1), ["orders-1"]), ((0, 0, 0), ["orders-1", "orders-2"])]
)
def test_followers_move_to_the_free_nodes(nodes, evicted, reads_nodes):
    harness = crowded(nodes, reads_nodes=reads_nodes)
    assert check_at_rest(harness) == evicted
    assert set(harness.status.get("spread", ())) <= {"seenNodes"}


def test_a_pod_that_the_scheduler_puts_back_is_evicted_once():
    harness = crowded()
    harness.scheduler.puts_back = True
    assert (check_at_rest(harness), check_at_rest(harness)) == (["orders-1"], [])
    assert "put it on node node-0" in harness.status["spread"]["reason"]


@pytest.mark.slow
def test_without_nodes_a_futile_eviction_is_repeated_at_growing_intervals_and_then_given_up():
    harness = crowded(reads_nodes=False)
    harness.scheduler.cordoned = "node-2"
    for wait_ms in RETRIES_MS:
        assert len(rest(harness, 0)) == 1
        harness.now_ms += wait_ms - 2 * CALM_MS
        assert not rest(harness, 0)
        assert "tries again at" in harness.status["spread"]["reason"]
        harness.now_ms += 2 * CALM_MS
    assert (len(rest(harness)), rest(harness, RETRIES_MS[-1])) == (1, [])
    assert "given up after 7" in harness.status["spread"]["reason"]


def test_a_futile_eviction_is_repeated_when_a_node_returns():
    harness = crowded()
    harness.scheduler.puts_back = True
    rest(harness)
    harness.scheduler.puts_back, harness.scheduler.cordoned = False, "node-2"
    assert not rest(harness)
    harness.scheduler.cordoned = ""
    assert (rest(harness, 0), alert_fires(harness)) == (["orders-1"], False)


def test_an_eviction_that_ran_out_of_time_is_repeated():
    harness = crowded()
    operate(harness, 2)
    assert harness.status["spread"]["eviction"]["pod"] == "orders-1"
    harness.now_ms += EVICTION_MS_MAX
    assert (rest(harness, 0), rest(harness)) == ([], ["orders-1"])


def test_nothing_is_drained_before_the_cluster_has_been_calm_for_a_while():
    harness = crowded()
    for _ in range(5):
        operate(harness, 1, CALM_MS // 6)
        assert not intents(harness)
    assert run(harness).requeue_after_ms < CALM_MS


OBSTACLES = {
    "paused": lambda harness: harness.edit(paused=True),
    "unhealthy": lambda harness: setattr(harness.pods[2], "mute", True),
    "cordoned": lambda harness: harness.cluster.set_intent(3, Intent.CORDON, 0),
    "budget": lambda harness: harness.edit(disruption={"maxUnavailable": 0}),
    "no free node": lambda harness: harness.nodes.update({"node-2": NodeState.UNREACHABLE}),
    "local": lambda harness: setattr(harness.scheduler, "has_local_disks", True),
}


@pytest.mark.parametrize("reason", OBSTACLES)
def test_an_obstacle_leaves_the_pods_alone_and_fires_the_alert(reason):
    harness = crowded()
    OBSTACLES[reason](harness)
    operate(harness, 4)
    assert "intents" not in harness.status
    assert reason in harness.status["spread"]["reason"]
    assert alert_fires(harness)


@pytest.mark.parametrize(
    "spec", [{"topologySpread": "disabled"}, {"rebalance": {"mode": "Manual"}}]
)
def test_no_pod_is_evicted_if_the_user_places_pods_or_partitions(spec):
    harness = Harness(replicas=3, **spec)
    harness.scheduler = Scheduler(puts_back=True, last_nodes={0: "node-0", 1: "node-0"})
    settle(harness)
    assert (check_at_rest(harness), alert_fires(harness)) == ([], True)


def test_no_pod_is_evicted_from_a_node_that_would_not_take_it_back():
    def with_taint(seen):
        seen = Scheduler().shown(seen)
        tainted = replace(seen.nodes["node-0"], taints=(TAINT,))
        return replace(seen, nodes={**seen.nodes, "node-0": tainted})

    harness = crowded()
    harness.scheduler.shown = with_taint
    assert check_at_rest(harness) == []
    assert "takes no new pods" in harness.status["spread"]["reason"]


def test_no_pod_is_evicted_if_there_are_only_two_nodes():
    harness = crowded((0, 0, 0))
    del harness.nodes["node-2"]
    assert check_at_rest(harness) == []


@pytest.mark.parametrize("ending", ["deadline", "unhealthy", "paused"])
def test_the_drain_of_a_pod_that_cannot_be_evicted_is_lifted(ending):
    def refuse(_action):
        raise RefusedError("the disruption budget is used up")

    harness = crowded()
    harness._evict = refuse
    operate(harness, 5)
    assert intents(harness) == {"orders-1": Intent.DRAIN}
    if ending == "deadline":
        harness.now_ms += EVICTION_MS_MAX
    else:
        OBSTACLES[ending](harness)
    for _ in range(5):
        operate(harness, 1)
        assert not intents(harness)


def requiring(operator, *values):
    row = {"key": "pool", "operator": operator, "values": list(values)}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [row]}]}
    return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


TAINT = {"key": "team", "value": "shop", "effect": "NoSchedule"}


@pytest.mark.parametrize(
    ("pod", "taints", "is_usable"),
    [
        ({}, [TAINT], False),
        ({}, [{**TAINT, "effect": "PreferNoSchedule"}], True),
        ({"tolerations": [TAINT]}, [TAINT], True),
        ({"tolerations": [{"operator": "Exists"}]}, [TAINT], True),
        *(({"tolerations": [{**TAINT, name: "other"}]}, [TAINT], False) for name in TAINT),
        ({"nodeSelector": {"pool": "a"}}, [], True),
        ({"nodeSelector": {"pool": "b"}}, [], False),
        (requiring("In", "a"), [], True),
        (requiring("In", "b"), [], False),
        (requiring("NotIn", "a"), [], False),
        (requiring("Exists"), [], True),
        (requiring("DoesNotExist"), [], False),
    ],
)
def test_a_node_is_usable_if_the_template_allows_it(pod, taints, is_usable):
    node = {
        "metadata": {"name": "n", "labels": {"pool": "a"}},
        "spec": {"taints": taints},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }
    cluster = cluster_spec(template={"spec": {"containers": [{"name": "a", "image": "a"}], **pod}})
    seen = replace(observed(), cluster=cluster, nodes={"n": node_seen(node)})
    assert bool(usable_nodes(ClusterState(seen, NOW_MS))) == is_usable


def test_the_oldest_seen_nodes_are_forgotten():
    earlier = [f"old-{age}" for age in range(SEEN_NODES_MAX)]
    seen = replace(observed(), nodes=None, status={"spread": {"seenNodes": earlier}})
    assert usable_nodes(ClusterState(seen, NOW_MS)) == {"node-0", "node-1", "node-2", *earlier[:-3]}


def test_a_volume_of_kind_or_k3s_is_known_to_be_local_without_reading_it():
    claims = (claim(0, provisioner="rancher.io/local-path"), claim(1, provisioner="csi.example"))
    assert [is_tied_to_node(state(claims=claims), each) for each in (0, 1)] == [True, False]
