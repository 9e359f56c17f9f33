"""A bad release costs one pod, in any order of releases, faults and passes of the operator.

Each seed starts a roll, and then mixes further releases and reverts with faults. `Guarantee` judges
every pass by what happens to the model's pods, not by what the operator reports. `model_harness`
guards the quorum, and `release_checks` what clients and pipelines see. Releases also change ports,
the gateway and the service account, or are refused. Some clusters lack room for their last pods.
Some releases start slowly, and some only raise errors, which `holdOnErrors` must keep to one pod.
Traffic rises, falls and stops, and health checks become slow. Then the faults stop, and the cluster
must reach its spec. Some clusters then see the maintenance or the slow death of a node. The
operator may read nodes in three of five seeds.

A second test has one release for each seed, and the stricter checks of `ordinary_day`.

`PARTI_SEED=0-9999` runs a range of seeds, and `PARTI_SEED=7` replays one.
"""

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
from parti_operator.spec.values import VOTER_REPLACE_AFTER_MS
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.plan import node_checks, release_checks
from tests.parti_operator.plan.model_cluster import TICK_MS, RefusedError
from tests.parti_operator.plan.model_kubernetes import GRACE_TICKS, SLOW_START_MS, Pod
from tests.parti_operator.plan.model_limits import INVALID_PORT, InvalidError, Limited
from tests.parti_operator.plan.model_operator import Pass, run, settle
from tests.parti_operator.plan.model_scheduler import Scheduler
from tests.parti_operator.plan.model_workload import BUSY, QUIET, Loaded
from tests.parti_operator.plan.ordinary_day import OrdinaryDay
from tests.parti_operator.plan.release_guarantee import SERVED, Guarantee
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(120, new=500)
DAYS = chosen_seeds(50, new=500)
# Pods of these images have no worker, fail their probe, and crash after becoming ready.
BAD_IMAGES = ("bad", "mute", "fragile")
PASSES = 200  # of the operator, within which the cluster must reach an expected state


def deploy(harness, image, *, port=8080, port_name="web", has_gateway=False):
    """Set the template, with all that the operator derives other objects from."""
    app = {"name": "app", "image": image, "ports": [{"name": port_name, "containerPort": port}]}
    if image.startswith("slow"):
        app["startupProbe"] = {"failureThreshold": 2 * SLOW_START_MS // 10_000}
    harness.edit(
        template={"spec": {"containers": [app], "serviceAccountName": image.replace(":", "-")}},
        gateway={
            "port": port,
            "noStaleState": True,
            "routes": [{"path": "/{key}"}],
            "finishTime": "1s",
        }
        if has_gateway
        else None,
    )


@cache
def _settled(replicas: int, *, on_delete: bool, has_gateway: bool) -> bytes:
    backup = {"schedule": "0 3 * * *", "claimName": "backups"}
    policy = {"enabled": True}
    harness = Loaded(replicas=replicas, partitions=40, networkPolicy=policy)
    settle(harness)
    harness.edit(backup=backup)  # the model has no first pod that looks for backups
    harness.cluster.moves_per_tick = 15
    first = harness.current_revision
    deploy(harness, SERVED, has_gateway=has_gateway)
    settle(harness)
    if on_delete:  # with only OnDelete so far, the controller never left the first revision
        for child in harness.children.values():
            if child["kind"] == "StatefulSet":
                child["spec"] = {**child["spec"], "updateStrategy": {"type": "OnDelete"}}
                child["metadata"]["annotations"][SPEC_HASH_ANNOTATION] = "earlier"
        harness.current_revision = first
    harness.controller_lags, harness.keeps_history = True, False
    harness.objects_before, harness.replies_before = [harness.objects()], [harness.replies()]
    return pickle.dumps(harness)


class Trial:
    """One seed's cluster, and the events that can happen to it."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        replicas = self.random.choice([2, 3, 3, 3, 4, 5])
        # Every fifth cluster is large enough for batches, and for several removals at once.
        is_large = seed % 5 == 4
        replicas, self.replicas_max = (7, 8) if is_large else (replicas, 5)
        on_delete, self.has_gateway = self.random.random() < 0.2, self.random.random() < 0.3
        stored = _settled(replicas, on_delete=on_delete, has_gateway=self.has_gateway)
        self.harness: Loaded = pickle.loads(stored)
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
        self.harness.advances_on_delete = not on_delete and self.random.random() < 0.5
        self.harness.shows_starts = self.random.random() < 0.5
        self.bad_images = BAD_IMAGES
        if self.random.random() < 0.3:
            pace = self.harness.resource["spec"].get("rollingUpdate", {})
            self.harness.edit(rollingUpdate={**pace, "holdOnErrors": True})
            self.harness.has_poison_key = self.random.random() < 0.5
            self.bad_images += ("raising", "raising", "patchy", "patchy")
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
        events += [self.slow_down_checks]
        of_calls = [self.begin_or_end_outage, self.change_traffic]
        events += of_calls * (5 if "raising" in self.bad_images else 1)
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
        self.operate(
            2
        )  # a StatefulSet with OnDelete gets its fallback only while all pods are ready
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
            # A waiting pod may take the place of each replaced voter, whose vote must then move.
            passes = PASSES + room * VOTER_REPLACE_AFTER_MS // TICK_MS
            self._until(lambda _: "roll" not in harness.status, "a good release is blocked", passes)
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

    def change_traffic(self) -> None:
        self.harness.traffic = self.random.choice(BUSY + QUIET)
        self.operate(6)

    def slow_down_checks(self) -> None:
        """Make the health checks of all revisions so far slow, for good."""
        self.harness.slow_revisions = frozenset(self.harness.templates)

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
        self.harness.traffic = Loaded.traffic
        self.harness.annotate(release_checks.FREEZE, None)
        for pod in self.harness.pods.values():
            pod.down, pod.crashed, pod.sick = 0, min(pod.crashed, int(pod.fragile)), False
        self.tick()

    def _until(self, is_reached, complaint, passes=PASSES) -> None:
        for number in range(passes):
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


def run_seeds(seeds, play):
    """Play each seed's trial, and return how often the trials have met each situation."""
    seen: Counter[str] = Counter()
    for seed in seeds:
        trial = Trial(seed)
        try:
            play(trial)
        except BaseException as error:
            error.add_note("\n".join([*trial.harness.log[-80:], f"PARTI_SEED={seed}"]))
            raise
        seen += trial.guarantee.seen
    return seen


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(600 + 3 * len(DAYS))
def test_on_an_ordinary_day_a_bad_release_gets_one_pod_and_a_good_one_never_fails():
    seen = run_seeds(DAYS, lambda trial: OrdinaryDay(trial).run())
    if len(DAYS) >= 50:
        assert min(seen["days that end Current"], seen["days that end Failed"]) > len(DAYS) / 5
        assert min(seen["quiet times of a hold"], seen["lost pods of a good release"]) > 0


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(600 + 3 * len(SEEDS))
def test_a_failing_revision_gets_no_further_pod_and_the_others_share_the_load(monkeypatch):
    monkeypatch.setattr(waits, "WAITS", (*waits.WAITS, release_checks.FROZEN))
    seen = run_seeds(SEEDS, Trial.run)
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
