"""Generated days on which releases, canaries, slow or full nodes and changes of `replicas` meet."""

from collections import Counter
from random import Random

import pytest

from parti_operator.actions import DeletePod, EvictPod
from parti_operator.plan.model.pod_problems import CREATING_MS_MAX
from tests.parti_operator.plan.model_limits import Limited
from tests.parti_operator.plan.model_operator import run, settle
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(24, new=300)
PODS_MAX = 7
CANARY_S = 3_600
PASS_MS = 10_000
PASSES_MAX = 400
PASSES_TO_REACT = 3


class Day:
    """A cluster whose releases are all good, and a node autoscaler that is slow and has a limit."""

    def __init__(self, seed):
        self.random, self.seen, self.streaks = Random(seed), Counter(), Counter()
        replicas, voters = self.random.randint(3, 4), self.random.choice([3, 3, 5])
        self.harness = Limited(
            seed=seed,
            nodes=PODS_MAX,
            replicas=replicas,
            voters=voters,
            timeouts={"failure": "300s"},
        )
        settle(self.harness)
        self.harness.advances_on_delete = self.random.random() < 0.5
        self.harness.controller_lags = self.random.random() < 0.5
        self.harness.node_room = replicas
        self.room_max = self.random.choice([replicas, replicas + 1, PODS_MAX, PODS_MAX])
        self.node_ms = self.random.choice([30_000, 180_000, 400_000])
        self.ordered_ms = []  # when each node that has been ordered arrives
        self.releases = 1
        self.promoted = None  # the roll's last progress when its canary was ended

    def run(self):
        harness = self.harness
        events = [self.release, self.canary, self.canary, self.promote, *3 * [self.scale]]
        first = self.random.choice([[], [self.canary, self.scale]])
        for event in first + self.random.choices(events, k=self.random.randint(2, 5)):
            harness.log.append(f"-- {event.__name__}")
            event()
            for _ in range(self.random.choice([1, 4, 10, 25, 45])):
                self.operate()
        self.promote()
        self.until("the release to end with the nodes that there are", self.is_released)
        self.seen["releases that end on full nodes"] += harness.spec.replicas > self.room_max
        self.room_max = PODS_MAX
        self.until("the requested pods", self.is_complete)

    # --- events

    def release(self, min_ready_s=None):
        if self.has_member_without_room() and self.harness.spec.replicas > len(self.members()):
            # The manual's special case "A release follows a scale-up on full nodes".
            for _ in range(PASSES_TO_REACT + CREATING_MS_MAX // PASS_MS):
                self.operate()
        self.releases += 1
        self.harness.edit(minReadySeconds=min_ready_s or self.random.choice([0, 60]))
        self.harness.set_image(f"app:{self.releases}")

    def canary(self):
        self.release(CANARY_S)

    def promote(self):
        self.promoted = self.roll().get("lastProgress")
        self.harness.edit(minReadySeconds=self.random.choice([0, 60]))

    def scale(self):
        self.harness.edit(replicas=self.random.randint(3, PODS_MAX))

    def scale_nodes(self):
        """Order a node for each pod that waits, and deliver it even if that pod is gone by then."""
        harness = self.harness
        free = self.room_max - harness.node_room
        missing = min(len(self.waiting()), free) - len(self.ordered_ms)
        self.ordered_ms += [harness.now_ms + self.node_ms] * missing
        while self.ordered_ms and self.ordered_ms[0] <= harness.now_ms:
            del self.ordered_ms[0]
            harness.node_room += 1
            self.seen["nodes that come late in a canary"] += (
                self.node_ms > 120_000 and self.waits_for_time() and bool(self.waiting())
            )

    # --- time

    def operate(self):
        harness = self.harness
        for action in run(harness).actions:
            if isinstance(action, EvictPod | DeletePod):
                self.check_room_is_kept(action.pod)
        self.check_status()
        harness.tick()
        if self.roll().get("cause") != "Quorum":  # the model counts ticks until it moves a vote
            harness.now_ms += PASS_MS
        self.scale_nodes()

    def until(self, what, is_reached):
        for _ in range(PASSES_MAX):
            self.operate()
            if is_reached():
                return
        raise AssertionError(f"waited in vain for {what}: {self.harness.status}")

    # --- queries

    def roll(self):
        return self.harness.status.get("roll", {})

    def waiting(self):
        return [pod for pod in self.harness.pods.values() if not pod.node and pod.ending is None]

    def members(self):
        return {member.name for member in self.harness.cluster.members.values()}

    def has_member_without_room(self):
        """Return whether a pod that has served has lacked a node since the previous release."""
        waiting = (pod for pod in self.waiting() if pod.name in self.members())
        return any(pod.revision != self.harness.current_revision for pod in waiting)

    def waits_for_time(self):
        return "minReadySeconds" in self.roll().get("reason", "")

    def is_released(self):
        harness = self.harness
        revisions = {pod.revision for pod in harness.pods.values() if pod.node}
        return not self.roll() and revisions == {harness.revision}

    def is_complete(self):
        harness = self.harness
        ready = [pod for pod in harness.pods.values() if harness.is_ready(pod)]
        has_all = len(ready) == len(harness.pods) == harness.spec.replicas
        return has_all and self.is_released() and harness.status["phase"] == "Ready"

    # --- checks

    def lasts(self, name, holds):
        """Return whether a condition has held for longer than the operator needs to react."""
        self.streaks[name] = self.streaks[name] + 1 if holds else 0
        return self.streaks[name] > PASSES_TO_REACT

    def check_status(self):
        harness, roll = self.harness, self.roll()
        reasons = {row["type"]: row["reason"] for row in harness.status["conditions"]}
        # The manual's special case "A canary ends while the cluster scales".
        is_excused = roll.get("lastProgress") == self.promoted and "scaling" in harness.status
        assert is_excused or reasons["Stalled"] != "RollStalled", f"a good release failed: {roll}"
        is_short = harness.replicas < harness.spec.replicas
        is_short &= len(harness.cluster.members) <= harness.spec.replicas
        assert not self.lasts("held up", is_short and self.waits_for_time()), roll
        is_explained = "postponed" in roll.get("reason", "")
        assert not self.lasts("unexplained", is_short and not is_explained), harness.status
        self.seen["passes with a postponed scale-up"] += is_explained

    def check_room_is_kept(self, name):
        """Fail if a pod is replaced while a pod that could be postponed waits for its room."""
        pods = self.harness.pods.values()
        highest = max(pod.ordinal for pod in pods if pod.node or pod.name in self.members())
        competing = [pod.name for pod in self.waiting() if pod.ordinal > highest]
        frees_room = any(pod.name == name and pod.node for pod in pods)
        assert not (frees_room and competing), f"{competing} may take the room of {name}"


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(300 + 5 * len(SEEDS))
def test_each_day_ends_with_the_requested_pods_and_the_last_release():
    seen = Counter()
    for seed in SEEDS:
        day = Day(seed)
        try:
            day.run()
        except AssertionError as error:
            error.add_note("\n".join([*day.harness.log[-40:], f"replay with PARTI_SEED={seed}"]))
            raise
        seen += day.seen
    if len(SEEDS) >= 24:
        assert seen["nodes that come late in a canary"]
        assert seen["releases that end on full nodes"]
        assert seen["passes with a postponed scale-up"]
