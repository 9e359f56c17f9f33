"""One release with the protections of production, beside events that are not its fault.

From its first pass on, a bad release must have one pod at most. A good one must end, and never
count as failed. Each case that is left out names its row of "Special cases" in `rollouts.md`.
"""

from parti_operator.observed import NodeState
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS
from tests.parti_operator.plan.model_workload import BUSY, QUIET

FAILURE_S = 300
PASSES_MAX = 600


class OrdinaryDay:
    """Runs on the cluster of a `Trial`, whose checks of each pass also apply."""

    def __init__(self, trial):
        self.trial, self.harness, self.random = trial, trial.harness, trial.random
        self.seen = trial.guarantee.seen
        self.kind = self.random.choice(["app"] * 4 + ["patchy"] * 3 + ["raising", "bad", "fragile"])
        self.is_good = self.kind == "app"
        self.bad_pods_max = 1

    def run(self):
        self.release()
        if self.is_good and self.harness.replicas > 2 and self.random.random() < 0.6:
            self.until(lambda: sum(map(self.harness.is_ready, self._new_pods())) >= 2)
        if self.random.random() < 0.3:  # the drain of a pod is what makes an autoscaler act
            self.operate(self.random.randint(2, 9))
            self.harness.edit(replicas=self.harness.replicas + self.random.randint(1, 2))
        events = 2 * [self.scale, self.change_traffic, self.reclaim_node]
        events += [self.trial.slow_down_checks, self.delete_pod, self.crash_old_application]
        events += [self.restart_operator, self.begin_or_end_outage]
        for _ in range(self.random.randint(3, 6)):
            self.operate(self.random.randint(1, 10))
            event = self.random.choice(events)
            self.harness.log.append(f"-- {event.__name__}")
            event()
        self.operate(4)
        outcome = "Current" if self.is_good else "Failed"
        self.until(lambda: verdict(self.harness.resource) == outcome)
        self.seen[f"days that end {outcome}"] += 1
        if self._is_held():
            self.harness.has_outage, self.harness.traffic = False, self.random.choice(QUIET)
            self.operate(2)
            assert self._is_held(), f"{self.harness.traffic} calls have ended the hold"

    def release(self):
        harness, spec = self.harness, self.harness.resource["spec"]
        harness.scheduler.has_local_disks, harness.pause_ticks = False, self.random.choice([0, 3])
        self.trial.operate(2)  # a StatefulSet with OnDelete gets its fallback
        if self.random.random() < 0.3:
            self.trial.slow_down_checks()
        harness.edit(
            minReadySeconds=8,
            timeouts={**spec["timeouts"], "failure": f"{FAILURE_S}s"},
        )
        self.trial.release(self.kind)

    def operate(self, passes):
        for _ in range(passes):
            self.trial.operate(1)
            self.harness.now_ms += 500
            if self.is_good:
                assert verdict(self.harness.resource) != "Failed", self.harness.status
            else:
                staying = [pod.name for pod in self._staying_new_pods()]
                assert len(staying) <= self.bad_pods_max, f"{staying} have the bad release"

    def until(self, is_reached):
        """Operate, and skip the times in which the roll only waits for the clock."""
        for _ in range(PASSES_MAX):
            if is_reached():
                return
            if self._is_held() or any(pod.broken for pod in self._new_pods()):
                self.harness.now_ms += 1_000 * FAILURE_S // 3
            elif self.is_good and "minReadySeconds" in self._roll().get("reason", ""):
                self.harness.now_ms += self.harness.spec.min_ready_ms
            self.operate(1)
        raise AssertionError(f"the release does not advance: {self.harness.status}")

    def _new_pods(self):
        harness, image = self.harness, f"{self.kind}:{self.trial.releases}"
        pods = harness.pods.values()
        return [pod for pod in pods if harness.application(pod.revision)["image"] == image]

    def _staying_new_pods(self):
        wanted = (pod for pod in self._new_pods() if pod.ordinal < self.harness.spec.replicas)
        return [pod for pod in wanted if pod.ending is None]

    def _roll(self):
        return self.harness.status.get("roll", {})

    def _is_held(self):
        return "errorHold" in self._roll()

    # --- events

    def scale(self):
        before = self.harness.spec.replicas
        self.trial.scale()
        # "You reverse a scale-down that was removing the new pod"
        staying = self._staying_new_pods()
        if any(pod.ordinal >= before for pod in staying):
            self.bad_pods_max = max(self.bad_pods_max, len(staying))

    def change_traffic(self):
        # "The first new pod gets few calls"
        choices = BUSY + QUIET if self.is_good or self._is_held() else BUSY
        self.harness.traffic = self.random.choice(choices)
        self.seen["quiet times of a hold"] += self._is_held() and self.harness.traffic in QUIET

    def begin_or_end_outage(self):
        # "all pods fail meanwhile"
        self.harness.has_outage = self._is_held() and not self.harness.has_outage

    def delete_pod(self):
        # "a pod disappears without notice": this one terminates for long enough to be seen.
        pod = self.random.choice(list(self.harness.pods.values()))
        if pod.ending is None and self._keeps_leader_without([pod]):
            pod.ending = GRACE_TICKS

    def crash_old_application(self):
        if old := [pod for pod in self.harness.pods.values() if pod not in self._new_pods()]:
            self.random.choice(old).crashed = self.random.randint(1, 8)

    def restart_operator(self):
        for _ in range(self.random.randint(1, 4)):
            self.trial.tick()

    def reclaim_node(self):
        """Let a node fall silent, and then replace it with an empty one."""
        harness = self.harness
        node = self.random.choice(self._new_pods() * 2 + list(harness.pods.values())).node
        lost = [pod for pod in harness.pods.values() if pod.node == node]
        others = [pod for pod in self._new_pods() if pod not in lost and pod.ending is None]
        works = any(harness._owned(pod) and pod.ordinal < harness.spec.replicas for pod in others)
        has_new = any(pod in lost for pod in self._new_pods())
        # "A node is dead", with the only healthy new pod
        if not self._keeps_leader_without(lost) or (self.is_good and has_new and not works):
            return
        self.seen["lost pods of a good release"] += self.is_good and has_new
        harness.nodes[node] = NodeState.UNREACHABLE
        self.operate(self.random.randint(6, 10))
        if self._roll().get("pod") in {pod.name for pod in lost}:  # "disappears without notice"
            self.bad_pods_max = max(self.bad_pods_max, len(lost))
        for pod in lost:
            del harness.pods[pod.ordinal]
        harness.nodes[node] = NodeState.READY
        self.trial.tick()

    def _keeps_leader_without(self, pods):
        # "The cluster has no leader"
        harness, voters = self.harness, self.harness.cluster.voters()
        rest = (pod for pod in harness.pods.values() if pod not in pods and pod.ending is None)
        running = {pod.disk.member_id for pod in rest if harness.is_running(pod)}
        return 2 * sum(voter.member_id in running for voter in voters) > len(voters)
