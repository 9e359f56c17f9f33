"""In any order of events, the planner stays safe and converges to the spec.

`model_harness` fails on a second bootstrap, on terminating a pod that owns partitions or that the
quorum needs, on two votes that leave at once, on deleting a live member's disk, and on a
destructive action planned from the cache. These tests mix user changes, faults, and operator passes
that crash or use stale data. Then the faults stop, and the cluster must reach its spec.

A failure prints the moves and the operator's actions. `PARTI_SEED=0-1999` runs a range of
seeds with large clusters, and `PARTI_SEED=7` replays one.
"""

import os
import pickle
from collections import Counter
from collections.abc import Callable
from functools import cache
from random import Random

import pytest
from hypothesis import HealthCheck, example, given, note, settings
from hypothesis import strategies as st

from parti_operator.children import sidecar_image
from parti_operator.observed import Intent, NodeState, Role
from parti_operator.plan import plan
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import STATEFUL_SET
from tests.parti_operator.plan.model_operator import UNDISTURBED, Pass, run, settle
from tests.support.seeds import chosen_seeds

# For a longer run, set PLAN_EXAMPLES=2000.
EXAMPLES = int(os.environ.get("PLAN_EXAMPLES", "60"))
SEEDS = chosen_seeds(40, new=100)
MOVES_MAX = 40
Move = Callable[[Harness], None]


class Named:
    """A move with a readable name for failure reports."""

    def __init__(self, name: str, move: Move) -> None:
        self.name, self.move = name, move

    def __repr__(self) -> str:
        return self.name


def is_whole(harness: Harness) -> bool:
    """Return whether the cluster can tolerate the permanent loss of one more member."""
    cluster = harness.cluster
    if cluster is None or not cluster.leader or len(cluster.voters()) < 3:
        return False
    return cluster.alive >= cluster.members.keys() and len(cluster.alive) >= 3


# --- user changes


def scale(replicas: int) -> Named:
    return Named(f"scale {replicas}", lambda harness: harness.edit(replicas=replicas))


def image(tag: str) -> Named:
    return Named(f"image {tag}", lambda harness: harness.set_image(tag))


def settings_of(drain_s: int) -> Named:
    """Return a move that changes a startup setting, which needs a new ConfigMap."""

    def move(harness: Harness) -> None:
        harness.edit(timeouts={**harness.resource["spec"]["timeouts"], "drain": f"{drain_s}s"})

    return Named(f"drain {drain_s} s", move)


def upgrade(sidecar: int) -> Named:
    return Named(
        f"operator with sidecar {sidecar}", lambda harness: harness.upgrade(f"s:{sidecar}")
    )


def slot(granted: bool) -> Named:  # noqa: FBT001 (drawn)
    return Named(f"slot {granted}", lambda harness: setattr(harness, "slot", granted))


def pause(paused: bool) -> Named:  # noqa: FBT001 (drawn)
    return Named(f"paused {paused}", lambda harness: harness.edit(paused=paused))


def cordon(ordinal: int) -> Named:
    """Return a move in which a user cordons a member that has no intent."""

    def move(harness: Harness) -> None:
        cluster = harness.cluster
        for member in cluster.members.values() if cluster is not None else ():
            if member.name == f"orders-{ordinal}" and member.intent is Intent.NONE:
                member.intent = Intent.CORDON

    return Named(f"a user cordons {ordinal}", move)


def delete_child(which: int) -> Named:
    def move(harness: Harness) -> None:
        keys = sorted(key for key in harness.children if key.kind != "StatefulSet")
        if keys:
            del harness.children[keys[which % len(keys)]]

    return Named(f"delete child {which}", move)


# --- faults


def wait(ticks: int) -> Named:
    def move(harness: Harness) -> None:
        for _ in range(ticks):
            harness.tick()

    return Named(f"wait {ticks}", move)


def crash(ordinal: int, ticks: int) -> Named:
    def move(harness: Harness) -> None:
        if ordinal in harness.pods:
            harness.pods[ordinal].down = ticks

    return Named(f"crash {ordinal} for {ticks}", move)


def cut(node: int) -> Named:
    def move(harness: Harness) -> None:
        if f"node-{node}" in harness.nodes:
            harness.nodes[f"node-{node}"] = NodeState.UNREACHABLE

    return Named(f"cut node {node}", move)


def heal(node: int) -> Named:
    def move(harness: Harness) -> None:
        if harness.nodes.get(f"node-{node}") is NodeState.UNREACHABLE:
            harness.nodes[f"node-{node}"] = NodeState.READY

    return Named(f"heal node {node}", move)


def lose_node(node: int) -> Named:
    """Return a move that deletes a node with its disks, if the cluster can tolerate it."""

    def move(harness: Harness) -> None:
        on_it = [pod for pod in harness.pods.values() if pod.node == f"node-{node}"]
        if is_whole(harness) and len(on_it) == 1 and len(harness.nodes) > 3:
            harness.nodes.pop(f"node-{node}", None)
            harness.tick()

    return Named(f"lose node {node}", move)


def lose_disk(ordinal: int) -> Named:
    """Return a move that deletes a claim and its pod, if the cluster can tolerate it."""

    def move(harness: Harness) -> None:
        if is_whole(harness) and ordinal in harness.pods and ordinal in harness.claims:
            harness.claims[ordinal].deleting = True
            harness.pods[ordinal].ending = 1
            harness.tick()

    return Named(f"lose disk {ordinal}", move)


def elect(ordinal: int) -> Named:
    """Return a move that makes this ordinal the leader, if it is an up-to-date voter."""

    def move(harness: Harness) -> None:
        cluster = harness.cluster
        if cluster is None or not cluster.leader:
            return
        for member in cluster.members.values():
            fit = member.role is Role.VOTER and not member.fresh_ticks
            if fit and member.name == f"orders-{ordinal}" and member.member_id in cluster.alive:
                cluster.transfer(member.member_id)

    return Named(f"{ordinal} is elected", move)


# --- the operator


def operate(how: Pass = UNDISTURBED) -> Named:
    def move(harness: Harness) -> None:
        run(harness, how)
        harness.tick()

    return Named(str(how), move)


# --- all moves

ORDINALS = st.integers(0, 4)
PASSES = st.builds(
    Pass,
    objects_age=st.integers(0, 4),
    replies_age=st.integers(0, 2),
    ticks_between=st.integers(0, 3),
    crash_after=st.none() | st.integers(0, 4),
    late=st.frozensets(ORDINALS, max_size=2),
)
OPERATOR = PASSES.map(operate)
USER_CHANGES = st.one_of(
    st.integers(1, 5).map(scale),
    st.sampled_from(["bad", "mute", "app:2", "app:3"]).map(image),
    st.integers(6, 8).map(settings_of),
    st.booleans().map(pause),
    st.integers(1, 3).map(upgrade),
    st.booleans().map(slot),
    ORDINALS.map(cordon),
    st.integers(0, 5).map(delete_child),
)
FAULTS = st.one_of(
    st.integers(1, 10).map(wait),
    st.builds(crash, ORDINALS, st.integers(1, 10)),
    st.integers(0, 3).map(cut),
    st.integers(0, 3).map(heal),
    st.integers(0, 3).map(lose_node),
    ORDINALS.map(lose_disk),
    ORDINALS.map(elect),
)
MOVES = st.lists(st.one_of(OPERATOR, OPERATOR, FAULTS, USER_CHANGES), max_size=MOVES_MAX)


# In a cluster of this size, the last pod is updated first and has room for a batch of two.
LARGE = 7
TOGETHER = {
    "disruption": {"maxUnavailable": 3},
    "placement": {"weights": [{"ordinals": "6", "weight": 1000}]},
}

# orders-0 gets a new disk and a broken image, which is corrected later.
BAD_AT_0 = [image("bad"), operate(), lose_disk(0)]
MUTE_AT_0 = [image("mute"), operate(), lose_disk(0)]


def end_faults(harness: Harness) -> None:
    """End all faults, pauses and user cordons, and set a working image."""
    for node, state in harness.nodes.items():
        if state is NodeState.UNREACHABLE:
            harness.nodes[node] = NodeState.READY
    before = {row["memberID"]: row["before"] for row in harness.status.get("intents", ())}
    if harness.cluster is not None:
        for member in harness.cluster.members.values():
            was = before.get(f"{member.member_id:016x}", member.intent)
            if was == Intent.CORDON and member.intent is not Intent.REMOVE:
                member.intent = Intent.NONE
    harness.slot = True
    harness.edit(paused=False)
    harness.set_image("app:last")


def assert_as_wanted(harness: Harness) -> None:
    cluster = harness.cluster
    assert cluster is not None
    wanted = [f"orders-{ordinal}" for ordinal in range(harness.spec.replicas)]
    assert sorted(member.name for member in cluster.members.values()) == wanted
    assert harness.replicas == len(wanted)
    assert {pod.revision for pod in harness.pods.values()} == {harness.revision}
    assert sidecar_image(harness.children[STATEFUL_SET]["spec"]["template"]) == harness.release
    assert all(cluster.owners)
    assert len(cluster.voters()) == harness.spec.voters_for(len(wanted))
    assert len(harness.founded) == 1
    assert not harness.status.get("intents")
    state = harness.observe(harness.objects(), harness.replies(), live=True)
    assert not plan(state, harness.now_ms).actions


@pytest.mark.slow
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
# orders-3 is being replaced because it was briefly down, but orders-0 is more urgent.
@example(begun=True, replicas=4, moves=[*BAD_AT_0, wait(2), crash(3, 2)])
# orders-0 is not ready and owns partitions.
@example(begun=True, replicas=4, moves=[*MUTE_AT_0, wait(4)])
# orders-0 serves nothing but leads; a scale-down needs it to take partitions.
@example(begun=True, replicas=3, moves=[*BAD_AT_0, wait(8), elect(0)])
@example(begun=True, replicas=3, moves=[*BAD_AT_0, wait(8), elect(0), scale(1)])
# orders-2 serves nothing, but its vote is needed: orders-1 has just died.
@example(
    begun=True, replicas=3, moves=[image("bad"), operate(), lose_disk(2), wait(8), crash(1, 9)]
)
# A user lifts a cordon after the operator has started to drain orders-0.
@example(begun=True, replicas=1, moves=[image("app:2"), operate(), cordon(0), operate()])
@given(begun=st.booleans(), replicas=st.sampled_from([1, 3, 3, 4, 5, LARGE]), moves=MOVES)
def test_any_order_of_events_is_safe_and_converges(
    begun: bool,  # noqa: FBT001 (drawn)
    replicas: int,
    moves: list[Named],
) -> None:
    harness = Harness(replicas=replicas, **(TOGETHER if replicas == LARGE else {}))
    if begun:
        settle(harness)
    try:
        for move in moves:
            harness.log.append(f"-- {move}")
            move.move(harness)
        harness.log.append("-- end_faults")
        end_faults(harness)
        settle(harness)
        assert_as_wanted(harness)
    except BaseException:
        note("\n".join(harness.log[:80]))
        raise


# --- large steps: many members leave, or are replaced, together


@cache
def _settled(replicas: int, voters: int, batch: int | str) -> bytes:
    harness = Harness(
        replicas=replicas, voters=voters, nodes=10, rollingUpdate={"maxUnavailable": batch}
    )
    settle(harness)
    del harness.objects_before[:-5], harness.replies_before[:-5], harness.log[:]
    return pickle.dumps(harness)


def _disturbance(chance: Random) -> Named:
    ordinal, ticks = chance.randrange(10), chance.randint(1, 30)
    changes = [scale(chance.randint(1, 10))] * 3 + [image(chance.choice(["bad", "app:3"]))]
    faults = [crash(ordinal, ticks), crash(chance.randrange(3), ticks), wait(chance.randint(1, 8))]
    faults += [move(ordinal) for move in (cut, heal, lose_node, lose_disk, elect)]
    return chance.choice([*changes, *faults, pause(chance.random() < 0.3)])


def _pass(chance: Random) -> list[Named]:
    """Return a pass. It asks the sidecars again, so their replies age only after its start."""
    if chance.random() < 0.7:
        return [operate()]
    ages = chance.randint(0, 4), chance.randint(0, 2)
    how = Pass(*ages, chance.randint(0, 2), chance.choice([None, None, 0, 1, 2]))
    return [wait(how.replies_age), operate(how)]


def _large_step(harness: Harness, chance: Random) -> set[str]:
    """Begin a scale-down or a roll and disturb it; return what has happened together."""
    harness.pause_ticks = chance.choice([0, 3, 8])
    # The votes may be anywhere, as they are after a roll.
    members = list(harness.cluster.members.values())
    voters = chance.sample(members, len(harness.cluster.voters()))
    for member in members:
        member.role = Role.VOTER if member in voters else Role.LEARNER
    harness.cluster.leader = voters[0].member_id
    harness.cluster.changed()
    if chance.random() < 0.6:
        moves = [scale(chance.randint(1, 4))]
    else:  # batches follow the first single pods, so the faults must often begin later
        moves = [image("app:2"), *[operate()] * chance.randint(0, 40)]
    for _ in range(chance.randint(2, 6)):
        moves += [move for _ in range(chance.randint(0, 12)) for move in _pass(chance)]
        moves.append(_disturbance(chance))
    seen = set()
    for move in moves:
        harness.log.append(f"-- {move}")
        move.move(harness)
        ending = [pod for pod in harness.pods.values() if pod.ending is not None]
        if sum(pod.uid in harness.scaled_away for pod in ending) > 1:
            seen.add("removals")
        if len(harness.status.get("roll", {}).get("pods", ())) > 1 and len(ending) > 1:
            seen.add("batches")
    return seen


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(600 + 3 * len(SEEDS))
def test_large_steps_are_safe_and_converge() -> None:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        chance = Random(seed)
        sizes = chance.choice([7, 10]), chance.choice([3, 3, 5]), chance.choice([3, "50%"])
        harness = pickle.loads(_settled(*sizes))
        try:
            seen.update(_large_step(harness, chance))
            harness.log.append("-- end_faults")
            end_faults(harness)
            settle(harness, passes=500)
            assert_as_wanted(harness)
        except BaseException as error:
            error.add_note("\n".join([*harness.log[-150:], f"PARTI_SEED={seed}"]))
            raise
    if len(SEEDS) >= 40:
        assert min(seen["removals"], seen["batches"]) >= len(SEEDS) / 20, seen


# --- a roll on overloaded nodes


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.timeout(600 + 3 * len(SEEDS))
def test_late_replies_can_repeat_a_replacement_but_never_cost_the_quorum() -> None:
    """A pod falls back if a new one is late meanwhile, so the roll must replace it again."""
    repeats = 0
    for seed in SEEDS:
        chance = Random(seed)
        harness = pickle.loads(_settled(chance.choice([3, 3, 5]), 3, 1))
        harness.pause_ticks, harness.controller_lags = chance.choice([0, 3]), chance.random() < 0.5
        share, created = chance.choice([0.05, 0.2, 0.4]), {p.uid for p in harness.pods.values()}
        harness.upgrade("s:2")
        try:
            for _ in range(120):
                late = frozenset(o for o in harness.pods if chance.random() < share)
                operate(Pass(late=late, ticks_between=chance.choice([0, 0, 1]))).move(harness)
                for pod in harness.pods.values():
                    if pod.uid not in created:  # it also starts slowly
                        created.add(pod.uid)
                        pod.down = chance.randint(0, 15)
                assert harness.cluster.has_majority()
            settle(harness)
            assert_as_wanted(harness)
        except BaseException as error:
            error.add_note("\n".join([*harness.log[-150:], f"PARTI_SEED={seed}"]))
            raise
        repeats += len(created) > 2 * len(harness.pods)
    assert repeats or len(SEEDS) < 40
