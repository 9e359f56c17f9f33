"""Rolling updates of learners in batches: their size, their timing, and what stops them.

In this model, each pod takes ten seconds to restart.
"""

import os
from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import DeletePod, EvictPod
from parti_operator.observed import ChildKey, Intent, PodProblem, Role
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.batches import next_batch
from parti_operator.plan.rollout.rolling import Rolling, plan_rolling
from parti_operator.plan.settings.member_facts import plan_policy
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_operator import Pass, run, settle
from tests.parti_operator.plan.observations import (
    NOW_MS,
    UID,
    ago,
    dead,
    member,
    observed,
    pod,
    raised_version,
    state,
)

START_TICKS = 18
# To test the largest cluster, set ROLL_PODS=200.
PODS = int(os.environ.get("ROLL_PODS", "40"))


class Watched(Harness):
    """A harness that checks at every tick how many pods and voters are down."""

    slow = False

    def __init__(self, **how: Any) -> None:
        self.away_most = 0
        super().__init__(**how)

    def tick(self) -> None:
        super().tick()
        del self.objects_before[:-2], self.replies_before[:-2]
        if self.slow:
            self._check()

    def _check(self) -> None:
        assert self.cluster is not None
        away = {o for o in range(self.replicas) if not self._is_there(o)}
        self.away_most = max(self.away_most, len(away))
        assert len(away) <= (self.spec.roll_pods_max or max(1, self.spec.max_unavailable)), away
        votes = [m.name for m in self.cluster.voters() if m.member_id not in self.cluster.alive]
        assert len(votes) <= 1, votes
        assert not votes or len(away) == 1, (votes, away)
        assert self.cluster.leader

    def _is_there(self, ordinal: int) -> bool:
        return ordinal in self.pods and self.is_ready(self.pods[ordinal])

    def _start_pod(self, ordinal: int) -> None:
        super()._start_pod(ordinal)
        if self.slow and ordinal in self.pods:
            self.pods[ordinal].down = START_TICKS


def large(replicas: int, batch_size: int, **spec: Any) -> Watched:
    spec = {"partitions": 2 * replicas, "disruption": {"maxUnavailable": batch_size}, **spec}
    harness = Watched(replicas=replicas, nodes=3, **spec)
    settle(harness, passes=2_000)
    harness.slow = True
    return harness


def step(harness: Watched, how: Pass = Pass()) -> None:  # noqa: B008 (frozen)
    """Run one pass and advance the model by one second."""
    run(harness, how)
    harness.tick()
    harness.tick()


def is_done(harness: Watched) -> bool:
    new = all(pod.revision == harness.revision for pod in harness.pods.values())
    return new and harness.status.get("phase") == "Ready"


def roll(harness: Watched, within_s: int) -> float:
    """Roll out a new image and return how many seconds that took."""
    begun_ms = harness.now_ms
    harness.set_image("app:2")
    step(harness)
    while not is_done(harness):
        step(harness)
        took_s = (harness.now_ms - begun_ms) / 1_000
        assert took_s < within_s, harness.status["roll"]
    return took_s


# With these weights, the two of twelve pods that go first can take the partitions of five others.
HEAVY = {"weights": [{"ordinals": "10-11", "weight": 1000}]}


@pytest.fixture
def harness() -> Watched:
    return large(12, 4, placement=HEAVY)


def until_together(harness: Watched) -> None:
    """Start a roll and run it until two pods of a batch of four are down."""
    harness.set_image("app:2")
    for _ in range(300):
        step(harness)
        away = [pod for pod in harness.pods.values() if not harness.is_ready(pod)]
        if len(away) == 2 and len(harness.status["roll"].get("pods", ())) == 4:
            return
    raise AssertionError(harness.status)


@pytest.mark.slow
def test_batches_shorten_the_roll_of_a_large_cluster() -> None:
    """One at a time, each pod would take twelve seconds."""
    harness = large(PODS, PODS // 10, voters=5)
    took_s = roll(harness, within_s=12 * PODS)
    assert took_s < 8 * PODS, f"{took_s} s"
    assert 1 < harness.away_most <= PODS // 10


@pytest.mark.slow
def test_pods_are_replaced_one_at_a_time_by_default() -> None:
    harness = large(12, 1, placement=HEAVY)
    assert roll(harness, within_s=400) > 120
    assert harness.away_most == 1


@pytest.mark.slow
def test_a_percentage_rolls_in_batches_and_leaves_the_budget_alone() -> None:
    harness = large(16, 1, rollingUpdate={"maxUnavailable": "30%"})
    assert roll(harness, within_s=400) < 9 * 16
    assert harness.away_most == 4
    budget = harness.children[ChildKey("PodDisruptionBudget", "orders")]
    assert budget["spec"]["maxUnavailable"] == 1
    assert not any("refused" in line for line in harness.log)


@pytest.mark.slow
@pytest.mark.parametrize("image", ["bad", "mute"])
def test_a_bad_release_gets_one_pod_whatever_the_size_of_batches(image: str) -> None:
    harness = large(8, 1, rollingUpdate={"maxUnavailable": "100%"})
    harness.set_image(image)
    for _ in range(90):
        step(harness)
    assert "stopped" in harness.status["roll"]
    assert sum(pod.revision == harness.revision for pod in harness.pods.values()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("evicted", [1, 3])
def test_a_bad_release_in_the_middle_of_a_batch_gets_one_pod(evicted: int) -> None:
    harness = large(9, 1, rollingUpdate={"maxUnavailable": 5})
    harness.pause_ticks, harness.controller_lags = 10, True
    harness.set_image("app:2")
    while sum(pod.ending is not None for pod in harness.pods.values()) < evicted or (
        "pods" not in harness.status["roll"]
    ):
        step(harness)
    harness.set_image("bad")
    for _ in range(90):
        step(harness)
    assert "stopped" in harness.status["roll"]
    assert sum(pod.broken for pod in harness.pods.values()) == 1


@pytest.mark.slow
def test_no_partition_moves_to_an_outdated_pod(harness: Watched) -> None:
    until_together(harness)
    assert harness.cluster is not None
    old = [pod.disk.member_id for pod in harness.pods.values() if pod.revision != harness.revision]
    before = {member: harness.cluster.owned(member) for member in old}
    for _ in range(10):
        step(harness)
        assert all(harness.cluster.owned(member) <= count for member, count in before.items())


@pytest.mark.slow
@pytest.mark.parametrize("crash_after", [0, 1, 2])
def test_a_batched_roll_survives_repeated_operator_crashes(
    harness: Watched, crash_after: int
) -> None:
    harness.set_image("app:2")
    for number in range(600):
        step(harness, Pass(crash_after=crash_after) if number % 3 else Pass())
        if number > 5 and is_done(harness):
            break
    assert is_done(harness), harness.status
    assert harness.away_most > 1


@pytest.mark.slow
def test_a_pod_that_does_not_return_stops_the_roll(harness: Watched) -> None:
    """The rest of its batch may already be evicted, but no other pod is."""
    until_together(harness)
    lost = next(pod.ordinal for pod in harness.pods.values() if not harness.is_ready(pod))
    for _ in range(90):
        harness.pods[lost].down = 10
        step(harness)
    old = [pod.ordinal for pod in harness.pods.values() if pod.revision != harness.revision]
    assert sorted(old) == [0, 1, 2, 3]
    assert harness.status["roll"]["pod"] == f"orders-{lost}"
    assert not harness.status["roll"].get("pods")
    while not is_done(harness):
        step(harness)


@pytest.mark.slow
def test_a_pause_stops_the_rest_of_a_batch(harness: Watched) -> None:
    until_together(harness)
    harness.edit(paused=True)
    old = {pod.uid for pod in harness.pods.values() if pod.ending is None and harness.is_ready(pod)}
    for _ in range(30):
        step(harness)
    assert old <= {pod.uid for pod in harness.pods.values()}
    harness.edit(paused=False)
    while not is_done(harness):
        step(harness)


@pytest.mark.slow
def test_raising_voters_waits_for_the_batch(harness: Watched) -> None:
    """Votes would go to pods about to terminate, and `Watched` would see the leader lost."""
    until_together(harness)
    harness.edit(voters=7)
    for _ in range(300):
        step(harness)
    assert is_done(harness)
    assert harness.cluster is not None
    assert len(harness.cluster.voters()) == 7


# --- which pods join a batch

OLD = "revision-1"
FRESH = range(8, 16)


def going(
    count: int = 16, *, members: dict[int, dict[str, Any]] | None = None, **changes: Any
) -> tuple[int, ...]:
    """Return the next batch of sixteen pods, whose eight updated ones have room for two."""
    changes = {"spec": {"disruption": {"maxUnavailable": 5}}, **changes}
    present = [member(o, **{"zone": "", **(members or {}).get(o, {})}) for o in range(count)]
    pods = tuple(pod(o, revision="revision-2" if o in FRESH else OLD) for o in range(count))
    seen = state(members=present, count=count, pods=pods, **changes)
    queue = sorted((p for p in pods if p.revision == OLD), key=lambda p: -p.ordinal)
    return next_batch(seen, queue, [m for m in seen.staying if seen.ordinal(m) in FRESH])


def test_a_batch_is_limited_by_the_capacity_of_updated_pods() -> None:
    assert going() == (7, 6)
    assert going(members={15: {"capacity": 500}}) == (7, 6, 5)
    assert going(members={7: {"capacity": 200}}) == (7,)
    assert going(members={15: {"intent": Intent.CORDON}}) == (7,)


def test_a_batch_is_limited_by_the_disruption_budget() -> None:
    assert going(members={15: {"capacity": 1_000}}, spec={"disruption": {"maxUnavailable": 3}}) == (
        7,
        6,
        5,
    )
    for most in (0, 1):
        assert going(spec={"disruption": {"maxUnavailable": most}}) == (7,)


@pytest.mark.parametrize(
    ("given", "size"), [(3, 3), (1, 1), ("25%", 4), ("24%", 3), ("1%", 1), ("100%", 5)]
)
def test_the_field_for_updates_decides_the_size_of_a_batch(given, size) -> None:
    spec = {"rollingUpdate": {"maxUnavailable": given}, "disruption": {"maxUnavailable": 2}}
    assert going(spec=spec) == (7, 6, 5, 4, 3)[:size]


def test_no_batch_begins_before_an_updated_member_serves() -> None:
    idle = {ordinal: {"ready": False} for ordinal in FRESH}
    assert going(members=idle, spec={"rollingUpdate": {"maxUnavailable": 3}}) == (7,)


def test_a_batch_excludes_voters_and_learners_that_may_be_promoted() -> None:
    voting = {2: {"role": Role.LEARNER}, 6: {"role": Role.VOTER}}
    assert going(members=voting) == (7, 5)
    assert going(members={2: {"role": Role.LEARNER}, 7: {"role": Role.VOTER}}) == (7,)
    assert going(members={2: {"role": Role.LEARNER}}) == (7,)  # a voter is missing
    assert going(members={6: {"zone": "without votes"}}) == (7, 5)


def test_ephemeral_pods_are_replaced_one_at_a_time() -> None:
    spec = {"disruption": {"maxUnavailable": 5}, "storage": {"ephemeral": True}}
    assert going(spec=spec) == (7,)


# --- evicting the rest of a batch


def follower(
    *, away: dict[str, Any] | None = None, follows: dict[str, Any] | None = None, **changes: Any
) -> EvictPod | DeletePod | None:
    """Return the next eviction while orders-7 is down and orders-6 is in the same batch."""
    present = [member(ordinal, zone="") for ordinal in range(16)]
    present[7] = dead(7, zone="", **(away or {}))
    drained = {"partitions_owned": 0, "intent": Intent.DRAIN}
    present[6] = member(6, zone="", **{**drained, **(follows or {})})
    pods = [pod(o, revision="revision-2" if o in FRESH else OLD) for o in range(16)]
    pods[7] = pod(7, ready=False, problem=changes.pop("problem", None))
    if "unready" in changes:
        pods[changes.pop("unready")] = pod(15, ready=False)
    roll = {"phase": "Restarting", "pod": "orders-7", "pods": ["orders-7", "orders-6"]}
    seen = state(
        members=present,
        count=16,
        pods=tuple(pods),
        status={"clusterID": UID, "roll": roll},
        spec={"disruption": {"maxUnavailable": changes.pop("most", 2)}, **changes.pop("spec", {})},
        **changes,
    )
    return plan_rolling(seen).replace


def test_the_next_pod_of_the_batch_is_evicted() -> None:
    assert follower() == EvictPod("orders-6", "pod-6")


def test_a_pod_of_the_batch_is_deleted_once_the_batch_has_used_up_the_budget() -> None:
    spec = {"rollingUpdate": {"maxUnavailable": 2}}
    assert follower(most=2, spec=spec) == EvictPod("orders-6", "pod-6")
    assert follower(most=1, spec=spec) == DeletePod("orders-6", "pod-6")
    assert follower(most=1, spec=spec, follows={"role": Role.VOTER}) is None
    assert follower(most=1, spec=spec, unready=15) is None


@pytest.mark.parametrize(
    "why",
    [
        {"problem": PodProblem("ImagePullBackOff", container="app")},
        {"away": {"role": Role.VOTER}},
        {"follows": {"role": Role.VOTER}},
        {"follows": {"partitions_owned": 1}},
        {"follows": {"intent": Intent.NONE}},
        {"unready": 15},
        {"most": 1},
        {"have": 17},
    ],
    ids=str,
)
def test_the_rest_of_the_batch_waits_if_anything_is_wrong(why: dict[str, Any]) -> None:
    assert follower(**why) is None


def current(
    recorded: list[int], *, of: dict[int, dict[str, Any]] | None = None, **changes: Any
) -> Rolling:
    """Plan the roll of sixteen pods while the `recorded` ones are being drained."""
    present = [member(o, **{"zone": "", **(of or {}).get(o, {})}) for o in range(16)]
    pods = tuple(pod(o, revision="revision-2" if o in FRESH else OLD) for o in range(16))
    named = [f"orders-{ordinal}" for ordinal in recorded]
    before = {
        "phase": "Draining",
        "revision": "revision-2",
        "pod": named[0],
        "pods": named,
        "updated": 8,
        "remaining": 20 * len(named),
        "lastProgress": ago(3_600_000),
    }
    seen = state(
        members=present,
        count=16,
        pods=pods,
        status={"clusterID": UID, "roll": before},
        **{"spec": {"disruption": {"maxUnavailable": 5}}, **changes},
    )
    return plan_rolling(seen)


def drained_by(made: Rolling) -> set[int]:
    return {member_id - 100 for member_id, how in made.wanted.items() if how is Intent.DRAIN}


def test_no_pod_joins_a_batch_in_progress() -> None:
    assert drained_by(current([15])) == {7, 6}  # that batch is done
    assert drained_by(current([7])) == {7}
    assert drained_by(current([7, 6])) == {7, 6}


def test_a_raised_version_cordons_outdated_pods_only_if_the_updated_ones_can_take_the_batch():
    raised = {
        "spec": {"rollingUpdate": {"maxUnavailable": 5}},
        "sidecars": raised_version(16, FRESH),
    }
    assert Intent.CORDON in current([7, 6, 5], **raised).wanted.values()
    small = {ordinal: {"capacity": 30} for ordinal in FRESH}
    assert set(current([7, 6, 5], of=small, **raised).wanted.values()) == {Intent.DRAIN}


def test_a_voter_goes_alone_in_the_order_of_its_ordinal():
    swapped = {7: {"role": Role.VOTER}, 2: {"role": Role.LEARNER}}
    assert drained_by(current([15], of=swapped)) == {7}


def test_a_drained_batch_shrinks_to_one_pod_if_no_updated_pod_got_a_partition() -> None:
    spec = {"rollingUpdate": {"maxUnavailable": 5}}
    batch = {ordinal: {"partitions_owned": 0, "intent": Intent.DRAIN} for ordinal in (7, 6)}
    assert drained_by(current([7, 6], of=batch, spec=spec)) == {7, 6}
    empty = {ordinal: {"partitions_owned": 0} for ordinal in FRESH}
    assert drained_by(current([7, 6], of=batch | empty, spec=spec)) == {7}


def test_an_unhealthy_pod_is_replaced_alone() -> None:
    assert drained_by(current([15], of={5: {"ready": False}})) == {5}


def test_skipping_the_drain_evicts_one_pod_at_a_time() -> None:
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    owning = current([7, 6], of={7: {"partitions_owned": 20}}, annotations=skip)
    assert owning.replace == EvictPod("orders-7", "pod-7")
    assert current([7, 6]).replace is None


def test_the_voter_count_is_not_raised_during_a_batch() -> None:
    roll = {"pod": "orders-7", "pods": ["orders-7", "orders-6"]}
    fewer = observed(count=16)
    assert fewer.view is not None
    wanted = replace(fewer, cluster=cluster_spec(replicas=16, voters=5))
    assert plan_policy(ClusterState(wanted, NOW_MS)) is not None
    held = replace(wanted, status={"clusterID": UID, "roll": roll})
    assert plan_policy(ClusterState(held, NOW_MS)) is None
