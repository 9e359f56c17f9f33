"""A bad release costs one pod, in any order of releases, faults and passes of the operator.

Each seed starts a roll, and then mixes further releases and reverts with faults. `Guarantee` judges
every pass by what happens to the model's pods, not by what the operator reports. `model_harness`
guards the quorum. Then the faults stop, and the cluster must reach its spec.

`PARTI_ROLL_SEEDS=0-9999` runs a range of seeds, and `PARTI_ROLL_SEEDS=7` replays one.
"""

from __future__ import annotations

import os
import pickle
from collections import Counter
from functools import cache
from random import Random

import pytest

from parti_operator.observed import Intent, NodeState
from parti_operator.plan import plan
from tests.parti_operator.plan.model_cluster import RefusedError
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS, Pod
from tests.parti_operator.plan.model_operator import Pass, run, settle

FIRST, _, LAST = os.environ.get("PARTI_ROLL_SEEDS", "0-149").partition("-")
SEEDS = range(int(FIRST), int(LAST or FIRST) + 1)
SERVED = "app:served"
# Pods of these images have no worker, fail their probe, and crash after becoming ready.
BAD_IMAGES = ("bad", "mute", "fragile")
RECOVERY_MS = 30_000  # as the manual promises
PASSES_TO_LIFT = 3  # to record a stop, and to lift its drains and cordons
DRAIN_MS_MAX, DRAIN_PASSES_MAX = 40_000, 12


@cache
def _settled(replicas: int, *, of_release_0_4: bool) -> bytes:
    harness = Harness(replicas=replicas)
    settle(harness)
    first = harness.current_revision
    harness.set_image(SERVED)
    settle(harness)
    if of_release_0_4:  # which used only OnDelete, so the controller never left the first revision
        for child in harness.children.values():
            if child["kind"] == "StatefulSet":
                child["spec"] = {**child["spec"], "updateStrategy": {"type": "OnDelete"}}
        harness.current_revision = first
    harness.controller_lags, harness.keeps_history = True, False
    harness.objects_before, harness.replies_before = [harness.objects()], [harness.replies()]
    return pickle.dumps(harness)


def is_bad(pod: Pod) -> bool:
    return pod.broken or pod.mute or pod.fragile


class Guarantee:
    """Checks what must hold once a pass could see a pod of the newest revision fail."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.served = harness.revision  # the last revision with which all pods were ready
        self.revision = ""  # the failing revision
        self.pods_max = 0
        self.failed_ms = 0  # when a pass last saw one of its pods fail
        self.stopped_passes = 0
        self.drained: dict[int, tuple[int, int]] = {}  # by member: since when, and overdue passes
        self.seen: Counter[str] = Counter()

    def _updated(self) -> list[Pod]:
        return [pod for pod in self.harness.pods.values() if pod.revision == self.harness.revision]

    def _has_fallback(self) -> bool:
        harness = self.harness
        is_kept = any(pod.revision == self.served for pod in harness.pods.values())
        return is_kept and self.served != harness.revision

    def _healthy_members(self):
        harness = self.harness
        for pod in harness.pods.values():
            stays = pod.ordinal < harness.spec.replicas and pod.ending is None
            member = harness.cluster.members.get(pod.disk.member_id)
            if stays and harness.is_ready(pod) and not is_bad(pod):
                yield member

    def after_tick(self) -> None:
        harness, updated = self.harness, self._updated()
        if sum(map(harness.is_ready, updated)) == len(harness.pods) == harness.replicas:
            self.served = harness.revision
        is_recovered = all(pod.fragile for pod in updated) and (
            harness.now_ms - self.failed_ms >= RECOVERY_MS
        )
        # Without a quorum no pod is ready, so a revision that has not been judged may be the cure.
        is_unjudged = not harness.cluster.leader and "stopped" not in harness.status.get("roll", {})
        is_everywhere = len(updated) == harness.replicas <= self.pods_max
        if (
            self.revision != harness.revision
            or is_recovered
            or is_unjudged
            or is_everywhere
            or not updated
        ):
            self.revision = ""
        else:
            assert len(updated) <= self.pods_max, f"{len(updated)} pods have the failing revision"
            self.seen["ticks with a failing revision"] += 1

    def after_pass(self, *, is_whole: bool) -> None:
        """Check a pass. One that `is_whole` knew the leader and the revision, and did not crash."""
        harness = self.harness
        recorded = {int(row["memberID"], 16) for row in harness.status.get("intents", ())}
        for member in harness.cluster.members.values():
            is_set = member.intent in (Intent.CORDON, Intent.DRAIN)
            assert member.member_id in recorded or not is_set, f"{member.name} is not recorded"
        if is_whole:
            self._note_failure()
            self._check_stop()
            self._check_drains()

    def _note_failure(self) -> None:
        harness, updated = self.harness, self._updated()
        staying = [p for p in updated if p.ending is None and p.ordinal < harness.spec.replicas]
        starting = harness.status.get("roll", {}).get("pod")
        crashed = [pod for pod in staying if pod.crashed and pod.name != starting]
        if (crashed or any(pod.broken or pod.mute for pod in staying)) and self._has_fallback():
            self.failed_ms = harness.now_ms
            if not self.revision:
                self.revision, self.pods_max = harness.revision, len(updated)
            assert not crashed or "stopped" in harness.status.get("roll", {}), (
                "a crash stops no roll"
            )

    def _check_stop(self) -> None:
        roll = self.harness.status.get("roll", {})
        self.stopped_passes = self.stopped_passes + 1 if "stopped" in roll else 0
        if self.stopped_passes < PASSES_TO_LIFT:
            return
        self.seen["passes of a stopped roll"] += 1
        held = [each.name for each in self._healthy_members() if each.intent is not Intent.NONE]
        assert not held or self.harness.status.get("scaling"), f"{held} cannot carry their share"
        [degraded] = (row for row in self.harness.status["conditions"] if row["type"] == "Degraded")
        for named in (self.harness.revision, *map(roll["stopped"].get, ("pod", "cause"))):
            assert named in degraded["message"]

    def _check_drains(self) -> None:
        now_ms, before, self.drained = self.harness.now_ms, self.drained, {}
        for member in self._healthy_members():
            if member.intent is Intent.DRAIN:
                since_ms, passes = before.get(member.member_id, (now_ms, 0))
                passes += now_ms - since_ms > DRAIN_MS_MAX
                assert passes <= DRAIN_PASSES_MAX, f"the healthy {member.name} stays drained"
                self.drained[member.member_id] = (since_ms, passes)


class Trial:
    """One seed's cluster, and the events that can happen to it."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        replicas = self.random.choice([2, 3, 3, 3, 4, 5])
        stored = _settled(replicas, of_release_0_4=self.random.random() < 0.2)
        self.harness: Harness = pickle.loads(stored)
        self.guarantee = Guarantee(self.harness)
        self.releases = 0

    def run(self) -> None:
        self.harness.edit(minReadySeconds=self.random.choice([0, 0, 3]))
        self.release(self.random.choice(BAD_IMAGES))
        self.operate(self.random.randint(4, 11))
        events = [self.release, self.revert, self.scale, self.cut_node, self.lose_operator]
        events += 2 * [self.crash_application, self.lose_dependency, self.delete_pod, self.wait]
        events += [self.crash_sidecar, self.heal]
        for _ in range(self.random.randint(2, 6)):
            event = self.random.choice(events)
            self.harness.log.append(f"-- {event.__name__}")
            event()
            self.operate(self.random.randint(0, 4))
        self.converge()

    # --- time and the operator

    def tick(self) -> None:
        self.harness.tick()
        self.guarantee.after_tick()

    def operate(self, passes: int) -> bool:
        """Run passes, each followed by a tick; return whether the last one had nothing to do."""
        harness, is_idle = self.harness, False
        for _ in range(passes):
            seen = harness.observe(harness.objects(), harness.replies(), live=True)
            made = plan(seen, harness.now_ms)
            is_whole = bool(seen.view and seen.stateful_set.update_revision)
            try:
                for action in made.actions:
                    harness.carry_out(action)
            except RefusedError as refusal:
                harness.log.append(f"  refused: {refusal}")
            harness.write_status(made.status, harness.version)
            is_current = seen.stateful_set.update_revision == harness.revision
            self.guarantee.after_pass(is_whole=is_whole and is_current)
            self.tick()
            is_idle = is_whole and not made.actions and made.status["phase"] == "Ready"
        return is_idle

    def lose_operator(self) -> None:
        """Crash the operator in a pass that began from a stale cache, and keep it away a while."""
        self.harness.objects_before = [self.harness.objects()] * 2
        self.tick()
        run(self.harness, Pass(objects_age=1, crash_after=self.random.randint(0, 2)))
        for _ in range(self.random.randint(1, 4)):
            self.random.choice([self.delete_pod, self.tick, self.tick])()
            self.tick()

    def wait(self) -> None:
        self.harness.now_ms += self.random.choice([10_000, 45_000, 130_000])
        self.tick()

    # --- what users do

    def release(self, kind: str = "") -> None:
        self.releases += 1
        image = f"{kind or self.random.choice(['app', *BAD_IMAGES])}:{self.releases}"
        self.harness.log.append(f"-- {image}")
        self.harness.set_image(image)
        if self.random.random() < 0.3:  # with other settings, and so another ConfigMap
            timeouts = self.harness.resource["spec"]["timeouts"]
            self.harness.edit(timeouts={**timeouts, "drain": f"{6 + self.releases}s"})

    def revert(self) -> None:
        self.harness.set_image(SERVED)
        self.harness.edit(timeouts={**self.harness.resource["spec"]["timeouts"], "drain": "6s"})

    def scale(self) -> None:
        self.harness.edit(replicas=self.random.randint(2, 5))

    def delete_pod(self) -> None:
        self._some_pod().ending = self.random.choice([1, GRACE_TICKS])

    # --- faults

    def _some_pod(self) -> Pod:
        return self.random.choice(list(self.harness.pods.values()))

    def crash_application(self) -> None:
        pod = self._some_pod()
        pod.crashes, pod.crashed = pod.crashes + 1, self.random.randint(1, 8)

    def crash_sidecar(self) -> None:
        self._some_pod().down = self.random.randint(1, 8)

    def lose_dependency(self) -> None:
        """Make the application of every pod fail that has not got the newest revision."""
        for pod in self.harness.pods.values():
            if pod.revision != self.harness.revision:
                pod.crashed = 20

    def cut_node(self) -> None:
        if node := self._some_pod().node:
            self.harness.nodes[node] = NodeState.UNREACHABLE

    def heal(self) -> None:
        self.harness.nodes = dict.fromkeys(self.harness.nodes, NodeState.READY)
        for pod in self.harness.pods.values():
            pod.down, pod.crashed = 0, min(pod.crashed, int(pod.fragile))
        self.tick()

    def converge(self) -> None:
        """End the faults, and expect a revert, or now and then a correction, to reach every pod."""
        harness = self.harness
        harness.log.append("-- the faults end")
        self.heal()
        self.release("app") if self.random.random() < 0.2 else self.revert()
        for number in range(200):
            if self.operate(1):
                break
            harness.now_ms += 1_000 if number < 40 else 10_000
        else:
            pytest.fail(f"it does not settle: {harness.status}")
        assert {pod.revision for pod in harness.pods.values()} == {harness.revision}
        assert len(harness.pods) == len(harness.cluster.members) == harness.spec.replicas
        assert {member.intent for member in harness.cluster.members.values()} == {Intent.NONE}
        assert all(harness.cluster.owners)


@pytest.mark.timeout(60 + len(SEEDS))
def test_a_failing_revision_gets_no_further_pod_and_the_others_share_the_load() -> None:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        trial = Trial(seed)
        try:
            trial.run()
        except BaseException as error:
            error.add_note("\n".join([*trial.harness.log[-80:], f"PARTI_ROLL_SEEDS={seed}"]))
            raise
        seen += trial.guarantee.seen
    if len(SEEDS) >= 100:
        assert seen["ticks with a failing revision"] > 2 * len(SEEDS)
        assert seen["passes of a stopped roll"] > len(SEEDS) / 2
