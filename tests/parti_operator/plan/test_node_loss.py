"""After any history, no node has a majority of the votes, or else an alert fires (G9).

Each seed draws nodes, zones, volumes and the operator's permissions, and then releases, scaling,
evictions, drains and replaced nodes. `PARTI_SEED=0-1999` runs a range, and
`PARTI_SEED=7` one.
"""

from collections import Counter
from random import Random

import pytest

from parti_operator.observed import NodeState
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS
from tests.parti_operator.plan.model_operator import Pass, run, settle
from tests.parti_operator.plan.model_scheduler import Scheduler
from tests.parti_operator.plan.node_checks import (
    DRAINS_MS,
    check_at_rest,
    is_free_to_spread,
    is_whole,
    keep_drained,
    majority_node,
    wait_for_retry,
)
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(40, new=100)


class History:
    """One seed's cluster, and the events that can happen to it."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.voters = self.random.choice([3, 3, 3, 5])
        self.nodes_made = self.random.choice([2, 3, 3, 3, 4])
        self.harness = Harness(nodes=self.nodes_made, replicas=self.size(), voters=self.voters)
        self.scheduler = self.harness.scheduler = Scheduler.drawn(seed)
        self.seen = Counter()
        self.has_tried = False  # the operator has evicted a voter since a node got the majority

    def size(self):
        return self.voters + self.random.choice([0, 0, 0, 1, 2])

    def run(self):
        settle(self.harness)
        assert len(self.harness.nodes) < 3 or not majority_node(self.harness), "it starts crowded"
        events = [self.release, self.scale, self.evict, self.drain_node, *2 * [self.replace_node]]
        for _ in range(self.random.randint(1, 4)):
            event = self.random.choice(events)
            self.harness.log.append(f"-- {event.__name__}")
            event()
            self.settle()
            if self.random.random() < 0.3:
                self.operate_badly()  # the next event may interrupt an eviction
            else:
                self.check()
        self.settle()
        self.check()

    def settle(self):
        """Settle, and also wait for a pod that the operator evicts while the phase is Ready."""
        for _ in range(20):
            settle(self.harness)
            if is_whole(self.harness):
                self.has_tried &= bool(majority_node(self.harness))
                return
        pytest.fail(f"it does not settle: {self.harness.status}")

    def check(self):
        harness, scheduler = self.harness, self.scheduler
        wait_for_retry(harness)
        evicted = check_at_rest(harness)
        is_crowded = bool(majority_node(harness))
        self.has_tried = is_crowded and (self.has_tried or bool(evicted))
        self.seen["futile evictions" if is_crowded else "repairs"] += bool(evicted)
        if scheduler.reads_nodes and scheduler.has_local_disks:
            assert not evicted, "their volumes are known to be local"
        elif is_crowded and is_free_to_spread(harness):
            was_put_back = scheduler.zones > 1 and self.has_tried
            assert was_put_back, "a node is free"
        self.seen["alerts"] += is_crowded

    def operate_badly(self):
        """Run some passes with a stale cache and crashes, at a time when an eviction is due."""
        self.harness.now_ms += 60_000
        for _ in range(self.random.randint(1, 8)):
            crash_after = self.random.choice([None, None, None, 0, 1])
            run(self.harness, Pass(objects_age=self.random.randint(0, 1), crash_after=crash_after))
            self.harness.tick()
        self.has_tried |= "pod" in self.harness.status.get("spread", {}).get("eviction", ())

    def release(self):
        self.harness.set_image(f"app:{self.harness.new_uid()}")

    def scale(self):
        """Grow, replace some pods meanwhile, and shrink, which keeps the lowest ordinals."""
        self.harness.edit(replicas=self.voters + 2)
        self.settle()
        self.evict()
        self.harness.edit(replicas=self.size())

    def evict(self):
        self.random.choice(list(self.harness.pods.values())).ending = GRACE_TICKS
        self.settle()

    def drain_node(self):
        self.empty_node()
        keep_drained(self.harness, self.random.choice(DRAINS_MS))
        self.scheduler.cordoned = ""

    def empty_node(self):
        """Cordon a node, evict its pods, discard its local disks, and return it."""
        harness = self.harness
        self.settle()
        node = self.scheduler.cordoned = self.random.choice(list(harness.nodes))
        while pod := next((each for each in harness.pods.values() if each.node == node), None):
            pod.ending = GRACE_TICKS
            harness.claims[pod.ordinal].deleting = self.scheduler.has_local_disks
            self.settle()
        return node

    def replace_node(self):
        """Drain a node, and only then add its successor."""
        del self.harness.nodes[self.empty_node()]
        self.harness.nodes[f"node-{self.nodes_made}"] = NodeState.READY
        self.nodes_made += 1


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(600 + 5 * len(SEEDS))
def test_at_rest_no_node_has_a_majority_unless_the_alert_fires():
    seen = Counter()
    for seed in SEEDS:
        history = History(seed)
        try:
            history.run()
        except BaseException as error:
            lines = [*history.harness.log[-40:], str(history.scheduler), f"PARTI_SEED={seed}"]
            error.add_note("\n".join(lines))
            raise
        seen += history.seen
    if len(SEEDS) >= 40:
        assert min(seen["alerts"], seen["repairs"], seen["futile evictions"]) > 0, seen
