"""What the operator says about a partition that kills its workers, and what a roll does with it."""

import pytest

from parti_operator.admin_messages import cluster_view
from parti_operator.observed import Intent, PodProblem
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.planner import plan
from parti_operator.plan.rollout.rolling import plan_rolling
from parti_proto import admin_pb2
from tests.parti_operator.plan.observations import NOW_MS, member, pod, quiet

CAUSE = "the worker exited or froze 2 times in a row"
CRASHING = {"ready": False, "problem": PodProblem("CrashLoopBackOff", "", "app")}


def reported(*, is_confined):
    """Return the member orders-2, as the operator reads it from the leader's list."""
    suspect = admin_pb2.Suspect(partition=37, confined=is_confined, cause=CAUSE)
    reply = admin_pb2.ListMembersReply(members=[admin_pb2.Member(suspects=[suspect])])
    [seen] = cluster_view(admin_pb2.Status(), reply).members
    return member(2, ready=False, has_suspects=seen.has_suspects, confined=seen.confined)


@pytest.mark.parametrize("is_confined", [False, True])
def test_the_status_names_a_confined_partition_and_how_to_try_it_again(is_confined):
    members = [member(0), member(1), reported(is_confined=is_confined)]
    made = plan(quiet(pods=(pod(0), pod(1), pod(2, **CRASHING)), members=members), NOW_MS)
    [degraded] = (row for row in made.status["conditions"] if row["type"] == "Degraded")
    assert degraded["reason"] == ("PartitionConfined" if is_confined else "CrashLoopBackOff")
    for text in ("in orders-2, partition 37", CAUSE, "kubectl parti move orders 37", "release"):
        assert (text in degraded["message"]) == is_confined


@pytest.mark.parametrize(
    ("old", "has_suspects", "others_serve", "is_drained"),
    [
        pytest.param((0, 1), True, True, True, id="the only new pod"),
        pytest.param((0, 1), False, True, False, id="without suspects"),
        pytest.param((0, 1), True, False, False, id="without a receiver"),
        pytest.param((0,), True, True, False, id="another new pod would get them"),
    ],
)
def test_a_stopped_release_returns_its_suspects_to_the_old_pods(
    old, has_suspects, others_serve, is_drained
):
    pods = [pod(o, revision="old") if o in old else pod(o) for o in (0, 1)]
    members = [member(o, ready=others_serve) for o in (0, 1)]
    members.append(member(2, ready=False, has_suspects=has_suspects))
    seen = quiet(pods=(*pods, pod(2, **CRASHING)), members=members)
    rolling = plan_rolling(ClusterState(seen, NOW_MS))
    assert "stopped" in rolling.status
    assert rolling.wanted == ({102: Intent.DRAIN} if is_drained else {})
