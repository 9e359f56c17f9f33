"""Pods without a vote that a roll replaces together: how many, when, and what stops it.

Each pod of the model world here takes ten seconds to come back.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import DeletePod, EvictPod
from parti_operator.observed import Intent, Role, Trouble
from parti_operator.plan.batches import together
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.member_facts import plan_policy
from parti_operator.plan.rolling import Rolling, plan_rolling
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.looks import (
    NOW_MS,
    UID,
    ago,
    dead,
    look,
    member,
    observed,
    pod,
)
from tests.parti_operator.plan.model_operator import Pass, run, settle
from tests.parti_operator.plan.model_world import World

START_TICKS = 18
# As many as there may be, by hand: ROLL_PODS=200.
PODS = int(os.environ.get("ROLL_PODS", "40"))


class Watched(World):
    """Looks at every moment at who is away."""

    slow = False

    def __init__(self, **how: Any) -> None:
        self.away_most = 0
        super().__init__(**how)

    def tick(self) -> None:
        super().tick()
        del self.objects_before[:-2], self.said_before[:-2]
        if self.slow:
            self._check()

    def _check(self) -> None:
        assert self.cluster is not None
        away = {o for o in range(self.replicas) if not self._is_there(o)}
        self.away_most = max(self.away_most, len(away))
        assert len(away) <= max(1, self.spec.max_unavailable), away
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


def large(replicas: int, together: int, **spec: Any) -> Watched:
    spec = {"partitions": 2 * replicas, "disruption": {"maxUnavailable": together}, **spec}
    world = Watched(replicas=replicas, nodes=3, **spec)
    settle(world, passes=2_000)
    world.slow = True
    return world


def step(world: Watched, how: Pass = Pass()) -> None:  # noqa: B008 (frozen)
    """The operator looks once a second."""
    run(world, how)
    world.tick()
    world.tick()


def is_done(world: Watched) -> bool:
    new = all(pod.revision == world.revision for pod in world.pods.values())
    return new and world.status.get("phase") == "Ready"


def roll(world: Watched, within_s: int) -> float:
    """How many seconds it takes."""
    begun_ms = world.now_ms
    world.set_image("app:2")
    step(world)
    while not is_done(world):
        step(world)
        took_s = (world.now_ms - begun_ms) / 1_000
        assert took_s < within_s, world.status["roll"]
    return took_s


# Of twelve pods the two that go first, alone, then have room for what five others own.
HEAVY = {"weights": [{"ordinals": "10-11", "weight": 1000}]}


@pytest.fixture
def world() -> Watched:
    return large(12, 4, placement=HEAVY)


def until_together(world: Watched) -> None:
    """Several are away, and others of their turn are to follow."""
    world.set_image("app:2")
    for _ in range(300):
        step(world)
        away = [pod for pod in world.pods.values() if not world.is_ready(pod)]
        if len(away) == 2 and len(world.status["roll"].get("pods", ())) == 4:
            return
    raise AssertionError(world.status)


def test_a_large_cluster_takes_a_fraction_of_the_time() -> None:
    """One after the other they take twelve seconds each."""
    world = large(PODS, PODS // 10, voters=5)
    took_s = roll(world, within_s=12 * PODS)
    assert took_s < 8 * PODS, f"{took_s} s"
    assert 1 < world.away_most <= PODS // 10


def test_by_default_they_go_one_after_the_other() -> None:
    world = large(12, 1, placement=HEAVY)
    assert roll(world, within_s=400) > 120
    assert world.away_most == 1


def test_no_partition_moves_to_a_pod_that_goes_next(world: Watched) -> None:
    until_together(world)
    assert world.cluster is not None
    old = [pod.disk.member_id for pod in world.pods.values() if pod.revision != world.revision]
    before = {member: world.cluster.owned(member) for member in old}
    for _ in range(10):
        step(world)
        assert all(world.cluster.owned(member) <= count for member, count in before.items())


@pytest.mark.parametrize("crash_after", [0, 1, 2])
def test_an_operator_that_is_killed_again_and_again(world: Watched, crash_after: int) -> None:
    world.set_image("app:2")
    for number in range(600):
        step(world, Pass(crash_after=crash_after) if number % 3 else Pass())
        if number > 5 and is_done(world):
            break
    assert is_done(world), world.status
    assert world.away_most > 1


def test_one_that_does_not_come_back_stops_the_roll(world: Watched) -> None:
    """Those of its turn may have gone already; nobody else does."""
    until_together(world)
    lost = next(pod.ordinal for pod in world.pods.values() if not world.is_ready(pod))
    for _ in range(90):
        world.pods[lost].down = 10
        step(world)
    old = [pod.ordinal for pod in world.pods.values() if pod.revision != world.revision]
    assert sorted(old) == [0, 1, 2, 3]
    assert world.status["roll"]["pod"] == f"orders-{lost}"
    assert not world.status["roll"].get("pods")
    while not is_done(world):
        step(world)


def test_a_pause_lets_nobody_follow(world: Watched) -> None:
    until_together(world)
    world.edit(paused=True)
    old = {pod.uid for pod in world.pods.values() if pod.ending is None and world.is_ready(pod)}
    for _ in range(30):
        step(world)
    assert old <= {pod.uid for pod in world.pods.values()}
    world.edit(paused=False)
    while not is_done(world):
        step(world)


def test_more_votes_wait_for_those_that_are_away(world: Watched) -> None:
    """They would go to pods that are about to end: `Watched` sees that nobody leads."""
    until_together(world)
    world.edit(voters=7)
    for _ in range(300):
        step(world)
    assert is_done(world)
    assert world.cluster is not None
    assert len(world.cluster.voters()) == 7


# --- who may go with others

OLD = "revision-1"
FRESH = range(8, 16)


def going(
    count: int = 16, *, members: dict[int, dict[str, Any]] | None = None, **changes: Any
) -> tuple[int, ...]:
    """Of sixteen pods the upper eight are updated, which have room for two."""
    changes = {"spec": {"disruption": {"maxUnavailable": 5}}, **changes}
    present = [member(o, **{"zone": "", **(members or {}).get(o, {})}) for o in range(count)]
    pods = tuple(pod(o, revision="revision-2" if o in FRESH else OLD) for o in range(count))
    seen = look(members=present, count=count, pods=pods, **changes)
    queue = sorted((p for p in pods if p.revision == OLD), key=lambda p: -p.ordinal)
    return together(seen, queue, [m for m in seen.staying if seen.ordinal(m) in FRESH])


def test_as_many_as_the_updated_ones_have_room_for() -> None:
    assert going() == (7, 6)
    assert going(members={15: {"capacity": 500}}) == (7, 6, 5)
    assert going(members={7: {"capacity": 200}}) == (7,)
    assert going(members={15: {"intent": Intent.CORDON}}) == (7,)


def test_no_more_than_the_budget_lets_go() -> None:
    assert going(members={15: {"capacity": 1_000}}, spec={"disruption": {"maxUnavailable": 3}}) == (
        7,
        6,
        5,
    )
    for most in (0, 1):
        assert going(spec={"disruption": {"maxUnavailable": most}}) == (7,)


def test_nobody_who_votes_or_may_soon() -> None:
    voting = {2: {"role": Role.LEARNER}, 6: {"role": Role.VOTER}}
    assert going(members=voting) == (7, 5)
    assert going(members={2: {"role": Role.LEARNER}, 7: {"role": Role.VOTER}}) == (7,)
    assert going(members={2: {"role": Role.LEARNER}}) == (7,)  # a vote is free
    assert going(members={6: {"zone": "without votes"}}) == (7, 5)


def test_with_ephemeral_storage_they_go_alone() -> None:
    spec = {"disruption": {"maxUnavailable": 5}, "storage": {"ephemeral": True}}
    assert going(spec=spec) == (7,)


# --- who follows those that are away


def follower(
    *, away: dict[str, Any] | None = None, follows: dict[str, Any] | None = None, **changes: Any
) -> EvictPod | DeletePod | None:
    """Who is evicted while orders-7 is away, and orders-6 has its turn, too."""
    present = [member(ordinal, zone="") for ordinal in range(16)]
    present[7] = dead(7, zone="", **(away or {}))
    drained = {"partitions_owned": 0, "intent": Intent.DRAIN}
    present[6] = member(6, zone="", **{**drained, **(follows or {})})
    pods = [pod(o, revision="revision-2" if o in FRESH else OLD) for o in range(16)]
    pods[7] = pod(7, ready=False, trouble=changes.pop("trouble", None))
    if "ill" in changes:
        pods[changes.pop("ill")] = pod(15, ready=False)
    roll = {"phase": "Restarting", "pod": "orders-7", "pods": ["orders-7", "orders-6"]}
    seen = look(
        members=present,
        count=16,
        pods=tuple(pods),
        status={"clusterID": UID, "roll": roll},
        spec={"disruption": {"maxUnavailable": changes.pop("most", 2)}},
    )
    return plan_rolling(seen, **{"scaling_down": False, **changes}).replace


def test_the_next_of_the_turn_follows() -> None:
    assert follower() == EvictPod("orders-6", "pod-6")


@pytest.mark.parametrize(
    "why",
    [
        {"trouble": Trouble("ImagePullBackOff", container="app")},
        {"away": {"role": Role.VOTER}},
        {"follows": {"role": Role.VOTER}},
        {"follows": {"partitions_owned": 1}},
        {"follows": {"intent": Intent.NONE}},
        {"ill": 15},
        {"most": 1},
        {"scaling_down": True},
    ],
    ids=str,
)
def test_nobody_follows(why: dict[str, Any]) -> None:
    assert follower(**why) is None


def turn(
    recorded: list[int], *, of: dict[int, dict[str, Any]] | None = None, **changes: Any
) -> Rolling:
    """The roll of sixteen pods while these have their turn and own partitions."""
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
    seen = look(
        members=present,
        count=16,
        pods=pods,
        status={"clusterID": UID, "roll": before},
        spec={"disruption": {"maxUnavailable": 5}},
        **changes,
    )
    return plan_rolling(seen, scaling_down=False)


def drained_by(made: Rolling) -> set[int]:
    return {member_id - 100 for member_id, how in made.wanted.items() if how is Intent.DRAIN}


def test_nobody_joins_a_turn_that_has_begun() -> None:
    assert drained_by(turn([15])) == {7, 6}  # that turn is over
    assert drained_by(turn([7])) == {7}
    assert drained_by(turn([7, 6])) == {7, 6}


def test_one_that_ails_goes_alone() -> None:
    assert drained_by(turn([15], of={5: {"ready": False}})) == {5}


def test_only_one_at_a_time_goes_without_its_drain() -> None:
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    owning = turn([7, 6], of={7: {"partitions_owned": 20}}, annotations=skip)
    assert owning.replace == EvictPod("orders-7", "pod-7")
    assert turn([7, 6]).replace is None


def test_more_votes_are_not_told_while_several_have_their_turn() -> None:
    roll = {"pod": "orders-7", "pods": ["orders-7", "orders-6"]}
    fewer = observed(count=16)
    assert fewer.view is not None
    wanted = replace(fewer, cluster=cluster_spec(replicas=16, voters=5))
    assert plan_policy(Look(wanted, NOW_MS)) is not None
    held = replace(wanted, status={"clusterID": UID, "roll": roll})
    assert plan_policy(Look(held, NOW_MS)) is None
