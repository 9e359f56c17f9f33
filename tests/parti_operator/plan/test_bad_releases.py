"""A bad release costs one pod, in any order of releases, faults and passes of the operator.

Each seed starts a roll, and then mixes further releases and reverts with faults. `Guarantee` judges
every pass by what happens to the model's pods, not by what the operator reports. `model_harness`
guards the quorum, and `release_checks` what clients and pipelines see. Releases also change ports,
the gateway and the service account, or are refused. Some clusters lack room for their last pods.
Some releases start slowly, and some only raise errors, which `holdOnErrors` must keep to one pod.
Then the faults stop, and the cluster must reach its spec. Some clusters then see the maintenance or
the slow death of a node. The operator may read nodes in three of five seeds.

`PARTI_ROLL_SEEDS=0-9999` runs a range of seeds, and `PARTI_ROLL_SEEDS=7` replays one.
"""

from __future__ import annotations

import os
import pickle
from collections import Counter
from contextlib import suppress
from functools import cache
from random import Random

import pytest

from parti_operator.children import client_service
from parti_operator.names import SPEC_HASH_ANNOTATION
from parti_operator.observed import ChildKey, Intent, NodeState
from parti_operator.plan import plan
from parti_operator.plan.rollout import waits
from parti_operator.plan.status.refused_action import with_refused_action
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan import node_checks, release_checks
from tests.parti_operator.plan.model_cluster import RefusedError
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS, SLOW_START_MS, Pod
from tests.parti_operator.plan.model_limits import INVALID_PORT, InvalidError, Limited
from tests.parti_operator.plan.model_operator import Pass, run, settle
from tests.parti_operator.plan.model_scheduler import Scheduler

FIRST, _, LAST = os.environ.get("PARTI_ROLL_SEEDS", "0-119").partition("-")
SEEDS = range(int(FIRST), int(LAST or FIRST) + 1)
SERVED = "app:served"
# Pods of these images have no worker, fail their probe, and crash after becoming ready.
BAD_IMAGES = ("bad", "mute", "fragile")
RECOVERY_MS = 30_000  # as the manual promises
PASSES_TO_LIFT = 3  # to record a stop, and to lift its drains and cordons
UNEVEN_TICKS_MAX = 2  # the time in which the model moves most of its partitions
DRAIN_MS_MAX, DRAIN_PASSES_MAX = 40_000, 12


def deploy(harness, image, *, port=8080, port_name="web", has_gateway=False):
    """Set the template, with all that the operator derives other objects from."""
    app = {"name": "app", "image": image, "ports": [{"name": port_name, "containerPort": port}]}
    if image.startswith("slow"):
        app["startupProbe"] = {"failureThreshold": 2 * SLOW_START_MS // 10_000}
    harness.edit(
        template={"spec": {"containers": [app], "serviceAccountName": image.replace(":", "-")}},
        gateway={"port": port, "routes": [{"path": "/{key}"}], "finishTime": "1s"}
        if has_gateway
        else None,
    )


@cache
def _settled(replicas: int, *, of_release_0_4: bool, has_gateway: bool) -> bytes:
    backup = {"schedule": "0 3 * * *", "claimName": "backups"}
    policy = {"enabled": True}
    harness = Limited(replicas=replicas, partitions=40, backup=backup, networkPolicy=policy)
    settle(harness)
    harness.cluster.moves_per_tick = 15
    first = harness.current_revision
    deploy(harness, SERVED, has_gateway=has_gateway)
    settle(harness)
    if of_release_0_4:  # which used only OnDelete, so the controller never left the first revision
        for child in harness.children.values():
            if child["kind"] == "StatefulSet":
                child["spec"] = {**child["spec"], "updateStrategy": {"type": "OnDelete"}}
                child["metadata"]["annotations"][SPEC_HASH_ANNOTATION] = "of 0.4"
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
        self.accounts = {SERVED.replace(":", "-")}  # of the releases that have reached all pods
        self.short_passes = 0  # in a row, with fewer replicas than requested
        self.lacked_room = False
        self.uneven = Counter()  # the ticks in a row with too much load, by the members that serve
        self.held = ""  # the revision whose errors a pass could see
        self.held_uids: set[str] = set()  # of its pods; empty while one may get it again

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
        placed = sum(bool(pod.node) for pod in harness.pods.values())
        self.lacked_room |= placed < harness.replicas
        self._check_shares()
        self._check_held()
        is_recovered = not any(pod.broken or pod.mute for pod in updated) and (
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
            # A pod that was scaled away on a dead node stays listed, but is none of the cluster's.
            wanted = min(harness.replicas, harness.spec.replicas)
            count = sum(p.ordinal < wanted or harness.is_running(p) for p in updated)
            assert count <= self.pods_max, f"{count} pods have the failing revision"
            self.seen["ticks with a failing revision"] += 1

    def after_pass(self, *, is_whole: bool) -> None:
        """Check a pass. One that `is_whole` knew the leader and the revision, and did not crash."""
        harness = self.harness
        recorded = {int(row["memberID"], 16) for row in harness.status.get("intents", ())}
        for member in harness.cluster.members.values():
            is_set = member.intent in (Intent.CORDON, Intent.DRAIN)
            assert member.member_id in recorded or not is_set, f"{member.name} is not recorded"
        if len(revisions := {p.revision for p in harness.pods.values()}) == 1:
            self.accounts.add(harness.templates[revisions.pop()]["spec"]["serviceAccountName"])
        release_checks.check_clients(harness, self.served)
        release_checks.check_backups(harness, self.accounts)
        self.seen[release_checks.check_conditions(harness)] += 1
        if is_whole:
            self._check_scaling()
            self._note_failure()
            self._check_stop()
            self._check_drains()
            self._note_held()

    def _held_pods(self) -> list[Pod]:
        """Return the pods of the held revision; [] if none of them stays, or the hold is over."""
        harness, updated = self.harness, self._updated()
        if self.held != harness.revision or len(updated) == len(harness.pods) == harness.replicas:
            self.held = ""
        wanted = min(harness.replicas, harness.spec.replicas)
        return updated if self.held and any(pod.ordinal < wanted for pod in updated) else []

    def _note_held(self) -> None:
        is_protected = self._has_fallback() and self.harness.current_revision == self.served
        self.held_uids = {pod.uid for pod in self._held_pods() if is_protected}

    def _check_held(self) -> None:
        """Check that no further pod gets a held revision, by whichever way."""
        if not (pods := self._held_pods()):
            self.held_uids = set()
        further = [pod.name for pod in pods if self.held_uids and pod.uid not in self.held_uids]
        assert not further, f"{further} got the held revision"
        self.seen["held ticks in an outage"] += bool(self.held_uids) and self.harness.has_outage

    def _check_shares(self) -> None:
        """Check that no pod stays above 110 % of an even share, plus one partition."""
        cluster = self.harness.cluster
        able = release_checks.able_to_serve(self.harness)
        owned = [cluster.owned(member_id) for member_id in able]
        is_uneven = able and max(owned) > 1.1 * len(cluster.owners) / len(able) + 1
        self.uneven = Counter({able: self.uneven[able] + 1} if is_uneven else {})
        assert self.uneven[able] <= UNEVEN_TICKS_MAX, f"the pods that can serve own {owned}"

    def _check_scaling(self) -> None:
        """Check that only a roll beside pods without room delays a scale-up."""
        harness, roll = self.harness, self.harness.status.get("roll")
        is_postponed = self.lacked_room and roll and "stopped" not in roll
        is_short = harness.replicas < harness.spec.replicas and not is_postponed
        self.short_passes = self.short_passes + 1 if is_short else 0
        assert self.short_passes <= 2, f"{harness.replicas} of {harness.spec.replicas} replicas"

    def _note_failure(self) -> None:
        harness, updated = self.harness, self._updated()
        staying = [p for p in updated if p.ending is None and p.ordinal < harness.spec.replicas]
        staying = [pod for pod in staying if pod.node]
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
        assert verdict(self.harness.resource) == "Failed"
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
        # Every fifth cluster is large enough for batches, and for several removals at once.
        is_large = seed % 5 == 4
        replicas, self.replicas_max = (7, 8) if is_large else (replicas, 5)
        of_0_4, self.has_gateway = self.random.random() < 0.2, self.random.random() < 0.3
        stored = _settled(replicas, of_release_0_4=of_0_4, has_gateway=self.has_gateway)
        self.harness: Limited = pickle.loads(stored)
        self.harness.chance = self.random
        self.harness.scheduler = Scheduler.drawn(seed)
        for member in self.harness.cluster.members.values():
            member.zone = ""  # the stored cluster had other zones, which would keep votes in place
        if replicas == 3 and seed % 2:  # two voters share a node, as after a node's drain
            self.harness.pods[1].node = self.harness.claims[1].node = self.harness.pods[0].node
        if replicas <= 3 and seed % 3:  # so that a drain leaves two voters on one node
            del self.harness.nodes["node-3"]
        if is_large:
            self.harness.edit(rollingUpdate={"maxUnavailable": self.random.choice([2, "100%"])})
        self.harness.advances_on_delete = not of_0_4 and self.random.random() < 0.5
        self.harness.shows_starts = self.random.random() < 0.5
        self.bad_images = BAD_IMAGES
        if self.random.random() < 0.3:
            pace = self.harness.resource["spec"].get("rollingUpdate", {})
            self.harness.edit(rollingUpdate={**pace, "holdOnErrors": True})
            self.harness.has_poison_key = self.random.random() < 0.5
            self.bad_images += ("raising",) * 3
        self.guarantee = Guarantee(self.harness)
        self.releases = 0

    def run(self) -> None:
        self.harness.edit(minReadySeconds=self.random.choice([0, 0, 3]))
        if self.harness.replicas > 2 and self.random.random() < 0.4:
            self.run_out_of_room()
        self.release(self.random.choice(self.bad_images))
        self.operate(self.random.randint(4, 11))
        events = [self.release, self.revert, self.scale, self.cut_node, self.lose_operator]
        events += 2 * [self.crash_application, self.lose_dependency, self.delete_pod, self.wait]
        events += [self.crash_sidecar, self.heal, self.release_refused]
        events += [self.drain_node, self.fail_node_slowly, self.freeze, self.lose_quorum]
        events += [self.begin_or_end_outage] * (5 if "raising" in self.bad_images else 1)
        for _ in range(self.random.randint(2, 6)):
            event = self.random.choice(events)
            self.harness.log.append(f"-- {event.__name__}")
            event()
            self.operate(self.random.randint(0, 4))
        self.converge()
        if self.harness.replicas == 3 and self.random.random() < 0.6:
            self.maintain_node()
        elif self.harness.replicas in (4, 5) and self.random.random() < 0.25:
            self.release_beside_dead_node()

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
            status = made.status
            if release_checks.check_hold(harness, seen, made):
                self.guarantee.held = seen.stateful_set.update_revision
                self.guarantee.seen["held passes"] += 1
            release_checks.check_events(harness, made.events)
            try:
                for action in made.actions:
                    harness.carry_out(action)
                self.guarantee.seen["frozen"] += release_checks.check_freeze(harness, seen, made)
            except RefusedError as refusal:
                harness.log.append(f"  refused: {refusal}")
            except InvalidError as error:
                is_whole = False
                status = with_refused_action(status, harness.status, str(error), harness.now_ms)
            harness.write_status(status, harness.version)
            is_current = seen.stateful_set.update_revision == harness.revision
            self.guarantee.after_pass(is_whole=is_whole and is_current)
            self.tick()
            is_idle = is_whole and not made.actions and made.status["phase"] == "Ready"
        return is_idle

    def lose_operator(self) -> None:
        """Crash the operator in a pass that began from a stale cache, and keep it away a while."""
        self.harness.objects_before = [self.harness.objects()] * 2
        self.tick()
        with suppress(InvalidError):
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
        kind = kind or self.random.choice(["app", "slow", "huge", *self.bad_images])
        image = f"{kind}:{self.releases}"
        self.harness.log.append(f"-- {image}")
        deploy(
            self.harness,
            image,
            port=INVALID_PORT if kind == "refused" else self.random.choice([8080, 8080, 9090]),
            port_name=self.random.choice(["web", "web", "api"]),
            has_gateway=self.has_gateway != (self.random.random() < 0.2),
        )
        if self.random.random() < 0.3:  # with other settings, and so another ConfigMap
            timeouts = self.harness.resource["spec"]["timeouts"]
            self.harness.edit(timeouts={**timeouts, "drain": f"{6 + self.releases}s"})

    def release_refused(self) -> None:
        self.release("refused")
        self.scale()
        self.operate(4)

    def run_out_of_room(self) -> None:
        """Ask for one or two pods more than fit, and now and then ship a good release first."""
        harness = self.harness
        self.operate(2)  # a cluster of 0.4 gets its fallback only while all pods are ready
        room = harness.replicas + self.random.randint(0, 1)
        limit = self.random.choice(["quota", "node_room"])
        setattr(harness, limit, room)
        harness.edit(replicas=room + self.random.randint(1, 2))
        harness.log.append(f"-- {limit} {room} for {harness.spec.replicas}")
        self.operate(8)
        harness.now_ms += 130_000
        if self.random.random() < 0.3:
            self.release(self.random.choice(["app", "slow"]))
            self.operate(6)
            self._until(lambda _: "roll" not in harness.status, "the good release is blocked")
            harness.now_ms += SLOW_START_MS  # a waiting pod may have taken the last one's place
            self.operate(4)
            serving = [pod.revision for pod in harness.pods.values() if harness.is_ready(pod)]
            assert serving == [harness.revision] * room
            self.guarantee.seen["good releases without room"] += 1

    def revert(self) -> None:
        deploy(self.harness, SERVED, has_gateway=self.has_gateway)
        self.harness.edit(timeouts={**self.harness.resource["spec"]["timeouts"], "drain": "6s"})

    def scale(self) -> None:
        self.harness.edit(replicas=self.random.randint(2, self.replicas_max))

    def freeze(self) -> None:
        self.harness.annotate(release_checks.FREEZE, "true")
        if self.random.random() < 0.5:
            self.lose_quorum()

    def drain_node(self) -> None:
        """Cordon a node and evict its pods. It returns at once after the wait, or with `heal`."""
        harness = self.harness
        harness.scheduler.cordoned = self._some_pod().node
        for pod in list(harness.pods.values()):
            if pod.node == harness.scheduler.cordoned and pod.ending is None:
                pod.ending = GRACE_TICKS
                self.operate(3)
        harness.now_ms += self.random.choice(node_checks.DRAINS_MS)
        self.tick()
        self.operate(2)
        if self.random.random() < 0.5:
            harness.scheduler.cordoned = ""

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

    def lose_quorum(self) -> None:
        """Stop all sidecars for a moment, during which created pods may get the newest revision."""
        for pod in self.harness.pods.values():
            pod.down = 4
        self.operate(3)

    def lose_dependency(self) -> None:
        """Make the application of every pod fail that has not got the newest revision."""
        for pod in self.harness.pods.values():
            if pod.revision != self.harness.revision:
                pod.crashed = 20

    def begin_or_end_outage(self) -> None:
        """Make the calls of all pods fail, or work again."""
        self.harness.has_outage = not self.harness.has_outage
        self.operate(6)

    def fail_node_slowly(self, node: str = "") -> None:
        """Let the probes of a node's pods fail before its kubelet falls silent."""
        if node := node or self._some_pod().node:
            for pod in self.harness.pods.values():
                pod.sick |= pod.node == node
            self.operate(self.random.randint(1, 3))
            self.harness.nodes[node] = NodeState.UNREACHABLE

    def cut_node(self) -> None:
        if node := self._some_pod().node:
            self.harness.nodes[node] = NodeState.UNREACHABLE

    def heal(self) -> None:
        self.harness.nodes = dict.fromkeys(self.harness.nodes, NodeState.READY)
        self.harness.scheduler.cordoned, self.harness.has_outage = "", False
        self.harness.annotate(release_checks.FREEZE, None)
        for pod in self.harness.pods.values():
            pod.down, pod.crashed, pod.sick = 0, min(pod.crashed, int(pod.fragile)), False
        self.tick()

    def _until(self, is_reached, complaint) -> None:
        for number in range(200):
            if is_reached(self.operate(1)):
                return
            is_slow = number >= 120 or any(
                map(self.harness.is_starting, self.harness.pods.values())
            )
            self.harness.now_ms += 10_000 if is_slow else 1_000
        pytest.fail(f"{complaint}: {self.harness.status}")

    def converge(self) -> None:
        """End the faults, and expect a revert, or now and then a correction, to reach every pod."""
        harness = self.harness
        harness.log.append("-- the faults end")
        harness.quota = harness.node_room = Limited.quota
        self.heal()
        self.release("app") if self.random.random() < 0.2 else self.revert()
        self._until(
            lambda is_idle: is_idle and verdict(harness.resource) == "Current", "it does not settle"
        )
        self.guarantee.seen["evictions of voters"] += self.check_spread()
        service = harness.children[ChildKey("Service", "orders")]
        assert service["spec"] == client_service(harness.spec)["spec"]
        assert {pod.revision for pod in harness.pods.values()} == {harness.revision}
        assert len(harness.pods) == len(harness.cluster.members) == harness.spec.replicas
        assert {member.intent for member in harness.cluster.members.values()} == {Intent.NONE}
        assert all(harness.cluster.owners)

    def check_spread(self) -> int:
        """Check that the voters move apart if they can; return the number of evictions."""
        harness = self.harness
        node_checks.wait_for_retry(harness)
        evicted = node_checks.check_at_rest(harness)
        if harness.scheduler.zones <= 1 and node_checks.is_free_to_spread(harness):
            assert not node_checks.majority_node(harness), f"a node is free: {harness.status}"
        return len(evicted)

    def maintain_node(self) -> None:
        harness, pod = self.harness, self._some_pod()
        harness.log.append(f"-- maintenance of {pod.node}")
        if harness.scheduler.has_local_disks:
            return
        harness.scheduler.cordoned, pod.ending = pod.node, GRACE_TICKS
        settle(harness)
        node_checks.keep_drained(harness, self.random.choice(node_checks.DRAINS_MS))
        harness.scheduler.cordoned = ""
        self.guarantee.seen["evictions after a drain"] += self.check_spread()

    def release_beside_dead_node(self) -> None:
        """Expect a release to reach the live pods, if a node with one pod has died slowly."""
        harness = self.harness
        counts = Counter(pod.node for pod in harness.pods.values())
        if not (alone := [node for node in counts if counts[node] == 1]):
            return
        harness.log.append(f"-- {alone[0]} dies")
        self.fail_node_slowly(alone[0])
        self.release("app")
        for _ in range(2):
            self.operate(6)
            harness.now_ms += 130_000
        live = harness.replicas - 1
        self._until(
            lambda _: sum(p.revision == harness.revision for p in harness.pods.values()) >= live,
            "a dead node blocks the release",
        )
        self.guarantee.seen["releases beside a dead node"] += 1


@pytest.mark.slow
@pytest.mark.timeout(600 + 3 * len(SEEDS))
def test_a_failing_revision_gets_no_further_pod_and_the_others_share_the_load(monkeypatch):
    monkeypatch.setattr(waits, "WAITS", (*waits.WAITS, release_checks.FROZEN))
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
        for rare in (
            "evictions of voters",
            "evictions after a drain",
            "releases beside a dead node",
        ):
            assert seen[rare] > 0, rare
        assert min(seen["frozen"], seen["held ticks in an outage"]) > len(SEEDS) / 12
        assert seen["held passes"] > len(SEEDS) / 6
        assert seen["good releases without room"] > len(SEEDS) / 30
