"""What must hold for the voters' nodes once a model's cluster is left alone (G9)."""

from collections import Counter

from parti_operator import names
from parti_operator.actions import EvictPod
from parti_operator.kube.cache import ClusterKey
from parti_operator.metrics import Metrics
from parti_operator.observed import Intent
from parti_operator.plan.settings.spreading import CALM_MS
from parti_operator.reconcile.reconciler import _reading
from tests.parti_operator.plan.model_operator import run

GAUGE = "parti_operator_cluster_majority_on_one_node"
HOUR_MS = 3_600_000
DRAINS_MS = (10_000, 90_000, HOUR_MS, 9 * HOUR_MS, 100 * HOUR_MS)
RETRY_MS_MAX = 30 * 24 * HOUR_MS  # as the manual promises
_PASSES_MAX = 200
_METRICS = Metrics()


def majority_node(harness):
    """Return the node whose loss would stop a cluster of three or more voters, or ""."""
    votes = Counter(harness.pods[names.ordinal(m.name)].node for m in harness.cluster.voters())
    [(node, most)] = votes.most_common(1)
    return node if most * 2 > votes.total() >= 3 else ""


def alert_fires(harness):
    """Return whether the operator exports the value on which PartiMajorityOnOneNode fires."""
    _METRICS.clusters[ClusterKey("shop", "orders")] = _reading(harness.resource, harness.status, 0)
    labels = {"namespace": "shop", "cluster": "orders"}
    return _METRICS.registry.get_sample_value(GAUGE, labels) == 1


def is_whole(harness):
    """Return whether all pods are ready, and the operator drains none."""
    ready = sum(harness.is_ready(pod) and pod.ending is None for pod in harness.pods.values())
    return ready == harness.spec.replicas and "intents" not in harness.status


def rest(harness, quiet_ms=HOUR_MS):
    """Run the operator until that time changes nothing, and return the pods that it has evicted."""
    evicted, idle = {}, 0
    harness.keeps_history = True  # `run` reads it
    harness.tick()
    for _ in range(_PASSES_MAX):
        before, made = harness.status, run(harness)
        harness.tick()
        evicted |= {each.uid: each.pod for each in made.actions if isinstance(each, EvictPod)}
        assert harness.status["phase"] == "Ready", f"a pipeline would see {harness.status}"
        idle = (
            idle + 1 if is_whole(harness) and not made.actions and harness.status == before else 0
        )
        if idle == 2 and "calmSince" not in harness.status.get("spread", {}):
            return list(evicted.values())
        is_due = "calmSince" in harness.status.get("spread", {})
        harness.now_ms += idle * (CALM_MS if is_due else quiet_ms)
        idle *= not is_due
    raise AssertionError(f"the operator does not come to rest, and has evicted {evicted}")


def keep_drained(harness, drain_ms):
    """Run the operator for that long, in steps that grow like its intervals."""
    for share in (0.01, 0.09, 0.3, 0.6):
        harness.now_ms += int(share * drain_ms)
        rest(harness, 0)


def is_free_to_spread(harness):
    """Return whether there are three nodes, of which the operator knows, and pods can move.

    With several zones, the scheduler may put a pod back if the free node's zone has more pods.
    """
    scheduler, seen = harness.scheduler, harness.status.get("spread", {}).get("seenNodes", ())
    knows_nodes = scheduler.reads_nodes or len(seen) >= 3
    can_move = not (scheduler.has_local_disks or scheduler.puts_back)
    return len(harness.nodes) >= 3 and knows_nodes and can_move


def wait_for_retry(harness):
    """Give an operator that cannot see a node's return the time for its next attempt."""
    if majority_node(harness) and not harness.scheduler.reads_nodes:
        harness.now_ms += RETRY_MS_MAX


def check_at_rest(harness):
    """Check that evictions end, and that the alert fires exactly if a node has a majority.

    Return the evicted pods.
    """
    crowded, evicted = majority_node(harness), rest(harness)
    # Each eviction but the last must have taken a vote from the node, or is a retry of one. Without
    # nodes, those after ten minutes and after an hour fall into this time.
    is_blind = harness.scheduler and not harness.scheduler.reads_nodes
    evictions_max = len(harness.cluster.voters()) // 2 + 1 + 2 * bool(is_blind) if crowded else 0
    assert len(evicted) <= evictions_max, f"too many evictions: {evicted}"
    assert {member.intent for member in harness.cluster.members.values()} == {Intent.NONE}
    node = majority_node(harness)
    assert alert_fires(harness) == bool(node), f"the alert is wrong about a majority on {node!r}"
    return evicted
