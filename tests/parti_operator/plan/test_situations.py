"""The phase and conditions in each situation match the table in docs/reference/particluster.md."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from parti_operator.names import RESTORE_LABEL
from parti_operator.observed import (
    ChildKey,
    Intent,
    MoveSeen,
    NodeSeen,
    NodeState,
    Observed,
    PodProblem,
    PodSeen,
    WorkerHistory,
)
from parti_operator.plan import plan
from tests.parti_operator.plan.observations import (
    NOW_MS,
    UID,
    ago,
    blank,
    counts,
    dead,
    member,
    pod,
    quiet,
    sidecar,
)

PAGE = Path(__file__).parents[3] / "docs" / "reference/particluster.md"
COLUMNS = ("Ready", "Progressing", "Degraded", "QuorumHealthy", "Rebalancing")
LONG_MS, MOMENT_MS = 180_000, 5_000


def without_worker(history: WorkerHistory) -> Observed:
    seen = quiet(members=[member(0), member(1, ready=False), member(2)])
    return replace(seen, sidecars={**seen.sidecars, "orders-1": sidecar(1, worker_history=history)})


def unplaced(ordinal: int, since_ms: int) -> PodSeen:
    """Return a pod that the scheduler cannot place yet, for lack of a disk or a node."""
    text = "pod has unbound immediate PersistentVolumeClaims"
    problem = PodProblem("Unschedulable", text, since=ago(since_ms))
    return pod(ordinal, ready=False, node="", problem=problem)


def starting(ordinal: int, **changes: Any) -> PodSeen:
    return pod(ordinal, ready=False, **changes)


def refused(*ordinals: int) -> dict[str, PodProblem]:
    why = 'pods "orders-0" is forbidden: exceeded quota: team'
    return {f"orders-{ordinal}": PodProblem("FailedCreate", why) for ordinal in ordinals}


def manual() -> Observed:
    seen = quiet(spec={"rebalance": {"mode": "Manual"}})
    assert seen.view is not None
    waiting = tuple(MoveSeen(number, "orders-0", "orders-2") for number in range(5))
    return replace(seen, view=replace(seen.view, waiting=waiting))


def growing(*new: PodSeen, joined: int = 3) -> Observed:
    """Return a scale-up from three pods that adds the `new` ones."""
    scaling = {"phase": "Joining", "ordinals": [each.ordinal for each in new]}
    pods = (pod(0), pod(1), pod(2), *new)
    members = [member(ordinal) for ordinal in range(joined)]
    status = {"clusterID": UID, "scaling": scaling}
    return quiet(count=len(pods), pods=pods, members=members, status=status)


def shrinking() -> Observed:
    members = [member(0), member(1), member(2), member(3, intent=Intent.DRAIN)]
    seen = quiet(count=4, members=members, spec={"replicas": 3})
    return counts(seen, moving=4)


def rolling(*pods: PodSeen, **changes: Any) -> Observed:
    roll = {"phase": "Restarting", "pod": "orders-2"}
    return quiet(pods=pods, status={"clusterID": UID, "roll": roll}, **changes)


def on_lost_node(since_ms: int) -> Observed:
    nodes = {f"node-{i}": NodeSeen(f"node-{i}", NodeState.READY, "") for i in range(2)}
    nodes["node-2"] = NodeSeen("node-2", NodeState.UNREACHABLE, "")
    lost = {"memberID": f"{102:016x}", "lostSince": ago(since_ms)}
    return quiet(
        pods=(pod(0), pod(1), starting(2)),
        members=[member(0), member(1), dead(2)],
        nodes=nodes,
        status={"clusterID": UID, "members": [lost]},
    )


def silent(ms: int, **changes: Any) -> Observed:
    """Return a previously idle cluster that has had no leader for `ms`."""
    before = dict(plan(quiet(), NOW_MS - ms).status)
    if ms > MOMENT_MS:
        before = dict(plan(quiet(view=False, status=before, **changes), NOW_MS - ms).status)
    return quiet(view=False, status=before, **changes)


LEADERLESS = {f"orders-{ordinal}": sidecar(ordinal, leader=0) for ordinal in range(3)}
UNOWNED = [member(ordinal, ready=False, partitions_owned=0) for ordinal in range(3)]
NO_IMAGE = PodProblem("ImagePullBackOff", "", "app")
CRASH = PodProblem("CrashLoopBackOff", "", "app")
BLANK = {"orders-0": blank(0)}

SITUATIONS: dict[str, Observed] = {
    "it was just created": quiet(view=False, sidecars={}, status={}, pods=()),
    "the first pods are refused by a quota or a webhook": quiet(
        view=False, sidecars={}, status={}, pods=(), refused_pods=refused(0, 1, 2)
    ),
    "the first pods start": quiet(view=False, sidecars=BLANK, status={}),
    "one member exists, the others join": quiet(
        pods=(pod(0), starting(1), starting(2)),
        members=[member(0)],
        status={"clusterID": UID, "phase": "Bootstrapping"},
    ),
    "at rest": quiet(),
    "partitions move": counts(quiet(), moving=3),
    "`rebalance.mode: Manual`, a new pod owns nothing": manual(),
    "scale-up: the new pods' disks are being made": growing(unplaced(3, MOMENT_MS)),
    "scale-up: the new members have joined, their pods are not ready": growing(
        pod(3), pod(4), starting(5), joined=6
    ),
    "scale-up: no node has taken a new pod for two minutes": growing(unplaced(3, LONG_MS)),
    "scale-down: leaving pods are drained": shrinking(),
    "scale-up: a quota refuses the new pod": quiet(
        spec={"replicas": 4},
        have=4,
        status={"clusterID": UID, "scaling": {"phase": "Joining", "ordinals": [3]}},
        refused_pods=refused(3),
    ),
    "roll: one pod is replaced": rolling(pod(0, revision="old"), pod(1), starting(2)),
    "roll: the new image does not exist": rolling(
        pod(0, revision="old"), pod(1), starting(2, problem=NO_IMAGE)
    ),
    "a pod was evicted and comes back": quiet(
        pods=(pod(0), pod(1), starting(2)), members=[member(0), member(1), dead(2)]
    ),
    "the application of a pod restarts": quiet(pods=(pod(0), pod(1), starting(2))),
    "the application of a pod crashes again and again": quiet(
        pods=(pod(0), pod(1), starting(2, problem=CRASH))
    ),
    "a readiness probe has failed for two minutes": quiet(
        pods=(pod(0), pod(1), starting(2, unready_since=ago(LONG_MS)))
    ),
    "a node does not answer": on_lost_node(MOMENT_MS),
    "a member has been silent for `timeouts.failure`": on_lost_node(2 * LONG_MS),
    "no worker is attached anywhere": counts(quiet(members=UNOWNED), free=64),
    "a partition keeps killing the worker of one pod": quiet(
        pods=(pod(0), pod(1), starting(2, problem=CRASH)),
        members=[member(0), member(1), member(2, ready=False, confined=((37, "it died"),))],
    ),
    "a worker is frozen": without_worker(WorkerHistory(lost=True, frozen=True)),
    "a worker has died, and its container keeps running": without_worker(WorkerHistory(lost=True)),
    "the members elect another leader": silent(MOMENT_MS, sidecars=LEADERLESS),
    "no majority for half a minute": silent(LONG_MS, sidecars=LEADERLESS),
    "the leader has not answered the operator for half a minute": silent(
        LONG_MS, sidecars={"orders-1": sidecar(1)}
    ),
    "the operator has reached no sidecar for half a minute": silent(LONG_MS, sidecars={}),
    "paused in the middle of a roll": rolling(
        pod(0, revision="old"), pod(1), pod(2), spec={"paused": True}
    ),
    "a name that it needs is taken": quiet(foreign=(ChildKey("Service", "orders"),)),
    "a sidecar is too old for this operator": quiet(
        sidecars={f"orders-{o}": sidecar(o, version="0.13.0") for o in range(3)}
    ),
    "it is being deleted": quiet(deleting=True),
}


def page() -> dict[str, list[str]]:
    """Return the rows of the table in docs/reference/particluster.md, by situation."""
    section = PAGE.read_text(encoding="utf-8").partition("### What the conditions say\n")[2]
    rows = [line for line in section.partition("\n### ")[0].splitlines() if line[:2] == "| "]
    cells = [[cell.strip() for cell in row.strip("|").split(" | ")] for row in rows]
    assert cells[0] == ["Situation", "Phase", "Conditions"]
    return {row[0]: row[1:] for row in cells[2:]}


def test_the_page_and_the_situations_are_the_same() -> None:
    assert sorted(page()) == sorted(SITUATIONS)


@pytest.mark.parametrize("situation", SITUATIONS)
def test_the_status_matches_the_page(situation: str) -> None:
    status = plan(SITUATIONS[situation], NOW_MS).status
    rows = {row["type"]: f"{row['status']} `{row['reason']}`" for row in status["conditions"]}
    phase, differing = page()[situation]
    listed = f"{page()['at rest'][1]}, {differing}".split(", ")
    expected = dict(each.split("=") for each in listed)
    assert (status["phase"], {kind: rows[kind] for kind in COLUMNS}) == (phase, expected)


@pytest.mark.parametrize("situation", SITUATIONS)
def test_a_second_pass_gives_the_same_conditions(situation: str) -> None:
    """No condition flaps while the cluster is unchanged."""
    seen = SITUATIONS[situation]
    first = plan(seen, NOW_MS).status
    second = plan(replace(seen, status=first), NOW_MS + 1_000).status
    before = [(row["type"], row["status"], row["reason"]) for row in first["conditions"]]
    assert [(row["type"], row["status"], row["reason"]) for row in second["conditions"]] == before
    assert second["phase"] == first["phase"]


def test_manual_moves_are_listed() -> None:
    status = plan(manual(), NOW_MS).status
    [message] = [row["message"] for row in status["conditions"] if row["type"] == "Rebalancing"]
    assert "5 partitions wait" in message
    assert "0 from orders-0 to orders-2, 1 from orders-0 to orders-2" in message
    assert "kubectl parti move orders PARTITION POD" in message
    assert status["rebalance"] == {"state": "Manual", "waiting": 5}


def test_partitions_without_an_owner_are_explained_by_the_missing_workers() -> None:
    status = plan(SITUATIONS["no worker is attached anywhere"], NOW_MS).status
    [message] = [row["message"] for row in status["conditions"] if row["type"] == "Ready"]
    assert "no worker of the application is attached" in message


@pytest.mark.parametrize("labels", [{}, {RESTORE_LABEL: "mark"}])
def test_the_roll_that_ends_a_restore_names_its_cause(labels: dict[str, str]) -> None:
    seen = quiet(pods=(pod(0, revision="old", labels=labels), pod(1), pod(2)))
    rows = plan(seen, NOW_MS).status["conditions"]
    [message] = (
        row["message"]
        for row in rows
        if row["reason"] == "RollingUpdate" and row["type"] == "Progressing"
    )
    assert ("spec.restore" in message) == bool(labels)
