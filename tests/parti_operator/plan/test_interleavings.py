"""Whatever happens in whatever order, the plan does no harm, and ends where it shall.

`model_world` objects to harm by itself: a second bootstrap, a pod ended while its member owns
partitions or while the quorum needs it, two removals at once, a living member's disk deleted,
something destroyed on the word of a cache. Here moves of people, of fate and of an operator that
crashes and looks late are mixed; then the faults stop, and everything must become as wanted.
A failure prints the moves and what the operator did.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from hypothesis import HealthCheck, example, given, note, settings
from hypothesis import strategies as st

from parti_operator.children import sidecar_image
from parti_operator.observed import Intent, NodeState, Role
from parti_operator.plan import plan
from tests.parti_operator.plan.model_harness import Harness
from tests.parti_operator.plan.model_kubernetes import STATEFUL_SET
from tests.parti_operator.plan.model_operator import UNDISTURBED, Pass, run, settle

# More of them by hand: PLAN_EXAMPLES=2000.
EXAMPLES = int(os.environ.get("PLAN_EXAMPLES", "60"))
MOVES_MAX = 40
Move = Callable[[Harness], None]


class Named:
    """A move that can be printed."""

    def __init__(self, name: str, move: Move) -> None:
        self.name, self.move = name, move

    def __repr__(self) -> str:
        return self.name


def is_whole(harness: Harness) -> bool:
    """One more loss for good can be borne."""
    cluster = harness.cluster
    if cluster is None or not cluster.leader or len(cluster.voters()) < 3:
        return False
    return cluster.alive >= cluster.members.keys() and len(cluster.alive) >= 3


# --- moves of people


def scale(replicas: int) -> Named:
    return Named(f"scale {replicas}", lambda harness: harness.edit(replicas=replicas))


def image(tag: str) -> Named:
    return Named(f"image {tag}", lambda harness: harness.set_image(tag))


def settings_of(drain_s: int) -> Named:
    """What the sidecars read at their start."""

    def move(harness: Harness) -> None:
        harness.edit(timeouts={**harness.resource["spec"]["timeouts"], "drain": f"{drain_s}s"})

    return Named(f"drain {drain_s} s", move)


def upgrade(sidecar: int) -> Named:
    return Named(
        f"operator with sidecar {sidecar}", lambda harness: harness.upgrade(f"s:{sidecar}")
    )


def slot(granted: bool) -> Named:  # noqa: FBT001 (drawn)
    return Named(f"turn {granted}", lambda harness: setattr(harness, "slot", granted))


def pause(paused: bool) -> Named:  # noqa: FBT001 (drawn)
    return Named(f"paused {paused}", lambda harness: harness.edit(paused=paused))


def cordon(ordinal: int) -> Named:
    """A person cordons a member, or takes it back."""

    def move(harness: Harness) -> None:
        cluster = harness.cluster
        for member in cluster.members.values() if cluster is not None else ():
            if member.name == f"orders-{ordinal}" and member.intent is Intent.NONE:
                member.intent = Intent.CORDON

    return Named(f"a person cordons {ordinal}", move)


def delete_child(which: int) -> Named:
    def move(harness: Harness) -> None:
        keys = sorted(key for key in harness.children if key.kind != "StatefulSet")
        if keys:
            del harness.children[keys[which % len(keys)]]

    return Named(f"delete child {which}", move)


# --- moves of fate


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
    """For good, with the disks on it."""

    def move(harness: Harness) -> None:
        on_it = [pod for pod in harness.pods.values() if pod.node == f"node-{node}"]
        if is_whole(harness) and len(on_it) == 1 and len(harness.nodes) > 3:
            harness.nodes.pop(f"node-{node}", None)
            harness.tick()

    return Named(f"lose node {node}", move)


def lose_disk(ordinal: int) -> Named:
    """Somebody deletes a claim and its pod."""

    def move(harness: Harness) -> None:
        if is_whole(harness) and ordinal in harness.pods and ordinal in harness.claims:
            harness.claims[ordinal].deleting = True
            harness.pods[ordinal].ending = 1
            harness.tick()

    return Named(f"lose disk {ordinal}", move)


def elect(ordinal: int) -> Named:
    """An election that this one wins: any voter that is up to date may."""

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
    said_age=st.integers(0, 2),
    ticks_between=st.integers(0, 3),
    crash_after=st.none() | st.integers(0, 4),
)
OPERATOR = PASSES.map(operate)
PEOPLE = st.one_of(
    st.integers(1, 5).map(scale),
    st.sampled_from(["bad", "mute", "app:2", "app:3"]).map(image),
    st.integers(6, 8).map(settings_of),
    st.booleans().map(pause),
    st.integers(1, 3).map(upgrade),
    st.booleans().map(slot),
    ORDINALS.map(cordon),
    st.integers(0, 5).map(delete_child),
)
FATE = st.one_of(
    st.integers(1, 10).map(wait),
    st.builds(crash, ORDINALS, st.integers(1, 10)),
    st.integers(0, 3).map(cut),
    st.integers(0, 3).map(heal),
    st.integers(0, 3).map(lose_node),
    ORDINALS.map(lose_disk),
    ORDINALS.map(elect),
)
MOVES = st.lists(st.one_of(OPERATOR, OPERATOR, FATE, PEOPLE), max_size=MOVES_MAX)


# In a cluster of so many the last pod is updated first, and has room for what two others own.
LARGE = 7
TOGETHER = {
    "disruption": {"maxUnavailable": 3},
    "placement": {"weights": [{"ordinals": "6", "weight": 1000}]},
}

# An image that does not work comes to orders-0 with a new disk, and is then corrected.
BAD_AT_0 = [image("bad"), operate(), lose_disk(0)]
MUTE_AT_0 = [image("mute"), operate(), lose_disk(0)]


def peace(harness: Harness) -> None:
    """People are content and nothing breaks any more."""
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
    state = harness.observe(harness.objects(), harness.said(), live=True)
    assert not plan(state, harness.now_ms).actions


@settings(
    max_examples=EXAMPLES,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
# orders-3 has the turn because it was away for a moment; orders-0 needs it more.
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
# The operator has begun to drain orders-0 when a person takes a cordon back.
@example(begun=True, replicas=1, moves=[image("app:2"), operate(), cordon(0), operate()])
@given(begun=st.booleans(), replicas=st.sampled_from([1, 3, 3, 4, 5, LARGE]), moves=MOVES)
def test_no_order_of_events_does_harm_or_leaves_work_undone(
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
        harness.log.append("-- peace")
        peace(harness)
        settle(harness)
        assert_as_wanted(harness)
    except BaseException:
        note("\n".join(harness.log[:80]))
        raise
