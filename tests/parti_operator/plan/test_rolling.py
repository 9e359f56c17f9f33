"""The rolling update: the order of pods, what it waits for, and its intents and evictions."""

from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import DeletePod, EvictPod, TransferLeader
from parti_operator.names import EventReason
from parti_operator.observed import MemberSeen, PodProblem, PodSeen, Role, StatefulSetSeen
from parti_operator.plan.rollout.rolling import Rolling, plan_rolling
from parti_operator.plan.rollout.waits import RESTART_GRACE_MS
from tests.parti_operator.plan.observations import (
    NEWEST,
    UID,
    ago,
    dead,
    member,
    pod,
    raised_version,
    record,
    sidecar,
    state,
)
from tests.parti_operator.plan.roll_observations import CORDON, DRAIN, OLD, drained, phase, roll


def test_there_is_no_roll_without_outdated_pods() -> None:
    made = roll([])
    assert not made.active
    assert not made.wanted


def test_the_highest_ordinal_that_does_not_lead_is_first() -> None:
    assert phase(roll([0, 1, 2])) == ("Draining", "orders-2")
    led = [member(0, leader=False), member(1), member(2, leader=True)]
    assert phase(roll([0, 1, 2], led)) == ("Draining", "orders-1")


def test_the_leader_is_last() -> None:
    assert phase(roll([0, 2])) == ("Draining", "orders-2")
    assert phase(roll([0])) == ("Draining", "orders-0")


def test_no_member_is_cordoned_in_the_first_step() -> None:
    assert roll([0, 1, 2]).wanted == {102: DRAIN}


def test_outdated_pods_are_cordoned_only_for_a_raised_version_if_an_updated_one_can_receive():
    assert roll([0, 1], at=1).wanted == {101: DRAIN}
    raised = raised_version(3, [2])
    assert roll([0, 1], at=1, sidecars=raised).wanted == {100: CORDON, 101: DRAIN}
    cannot = [member(0), member(1), member(2, intent=CORDON)]  # a user's cordon
    assert roll([0, 1], cannot, at=1, sidecars=raised).wanted == {101: DRAIN}


def test_a_drained_follower_is_evicted_once_it_is_recorded() -> None:
    members = [member(0), member(1), drained(2)]
    assert roll([0, 1, 2], members).replace is None
    made = roll([0, 1, 2], members, at=2)
    assert made.replace == EvictPod("orders-2", "pod-2")
    assert phase(made) == ("Restarting", "orders-2")


def test_a_member_that_owns_partitions_is_not_evicted() -> None:
    made = roll([0, 1, 2], [member(0), member(1), drained(2, partitions_owned=1)], at=2)
    assert made.replace is None
    assert phase(made) == ("Draining", "orders-2")


def test_leadership_moves_to_an_updated_voter_before_the_eviction() -> None:
    members = [drained(0), member(1, lag=5), member(2)]
    made = roll([0, 2], members, at=0)
    assert made.transfer == TransferLeader(101)
    assert made.replace is None
    assert phase(made) == ("TransferringLeadership", "orders-0")


def test_a_budget_of_zero_refuses_evictions_so_the_pod_is_deleted() -> None:
    members = [member(0), member(1), drained(2)]
    spec = {"disruption": {"maxUnavailable": 0}}
    assert roll([0, 1, 2], members, at=2, spec=spec).replace == DeletePod("orders-2", "pod-2")


UNHEALTHY = {
    "not ready": ({}, {"ready": False}),
    "gone": (None, {}),
    "ending": ({}, {"deleting": True}),
    "catching up": ({"caught_up": False}, {}),
    "without a worker": ({"ready": False, "partitions_owned": 20}, {}),
    "silent": ({"last_heard_ms": 9_000}, {}),
    "unknown to a new leader": ({"last_heard_ms": -1}, {}),
}


@pytest.mark.parametrize("case", UNHEALTHY.values(), ids=UNHEALTHY.keys())
def test_no_step_while_another_pod_is_unhealthy(
    case: tuple[dict[str, Any] | None, dict[str, Any]],
) -> None:
    of_member, of_pod = case
    present = [member(0), drained(2)]
    if of_member is not None:
        present.insert(1, member(1, **of_member))
    pods = {1: pod(1, **of_pod)}
    made = roll([0, 2], present, at=2, pods=pods)
    assert made.replace is None
    assert phase(made) == ("Waiting", "orders-2")
    assert made.wanted.get(102) is DRAIN  # stays drained, so no partition moves back
    made = roll([0, 2], present, pods=pods)
    assert phase(made) == ("Waiting", None)
    assert made.wanted == {}


def test_an_updated_pod_stays_drained_until_it_is_healthy() -> None:
    for change in ({"deleting": True, "revision": OLD}, {"ready": False}):
        made = roll([0, 1], [member(0), member(1), drained(2)], at=2, pods={2: pod(2, **change)})
        assert phase(made) == ("Restarting", "orders-2"), change
        assert made.wanted.get(102) is DRAIN
        assert made.replace is None


def test_a_healthy_updated_pod_ends_its_step() -> None:
    status = {"intents": [record(102, "drain")]}
    made = roll([0, 1], [member(0), member(1), drained(2)], at=2, status=status)
    assert 102 not in made.wanted
    assert EventReason.POD_REPLACED in [event.reason for event in made.events]


def test_the_last_healthy_pod_ends_the_roll() -> None:
    made = roll([], at=0)
    assert not made.active
    assert made.finished
    assert [event.reason for event in made.events] == [EventReason.ROLL_COMPLETED]


# --- pods that serve nothing


def test_an_outdated_pod_that_serves_nothing_is_replaced_without_a_drain() -> None:
    members = [member(0), member(1), dead(2)]
    made = roll([0, 1, 2], members, at=2, pods={2: pod(2, revision=OLD, ready=False)})
    assert made.replace == DeletePod("orders-2", "pod-2")


@pytest.mark.parametrize("restarting", [dead(2), drained(2, ready=False)])
def test_a_pod_whose_sidecar_restarts_is_evicted_when_it_is_back_or_late(
    restarting: MemberSeen,
) -> None:
    """Its application holds messages that an eviction would lose."""

    def evicted(own: MemberSeen, waited_ms: int = 0, **seen: Any) -> bool:
        pods = {2: pod(2, revision=OLD, application_runs=True, **seen)}
        record = {"phase": "Restarting", "pod": "orders-2", "lastProgress": ago(waited_ms)}
        made = roll([0, 1, 2], [member(0), member(1), own], pods=pods, status={"roll": record})
        assert made.status is not None
        assert ("waits up to 30 s" in made.status["reason"]) == (made.replace is None)
        return made.replace in {EvictPod("orders-2", "pod-2"), DeletePod("orders-2", "pod-2")}

    assert not evicted(restarting)
    assert evicted(drained(2))
    assert evicted(restarting, RESTART_GRACE_MS)
    assert evicted(restarting, ready=False, unready_since=ago(RESTART_GRACE_MS))


def test_an_unhealthy_pod_is_not_replaced_if_the_quorum_needs_it() -> None:
    useless = member(2, ready=False, partitions_owned=0)
    made = roll(
        [2], [member(0), dead(1), useless], at=2, pods={2: pod(2, revision=OLD, ready=False)}
    )
    assert made.replace is None
    assert phase(made) == ("Waiting", "orders-2")


def test_half_of_the_voters_is_no_quorum() -> None:
    """The member that orders-1 was before it lost its disk still has a vote."""
    former = dead(1, member_id=55)
    useless = member(2, ready=False, partitions_owned=0)
    pods = {2: pod(2, revision=OLD, ready=False)}
    assert roll([2], [member(0), member(1), useless, former], at=2, pods=pods).replace is None


def test_a_voter_whose_sidecar_is_silent_does_not_count() -> None:
    """orders-1 has just died; the leader does not know it yet. It is old, so no hold awaits it."""
    members = [member(0), member(1), member(2, ready=False, partitions_owned=0)]
    pods = {2: pod(2, revision=OLD, ready=False)}
    assert roll([1, 2], members, at=2, pods=pods).replace == DeletePod("orders-2", "pod-2")
    answers = {f"orders-{ordinal}": sidecar(ordinal) for ordinal in (0, 2)}
    assert roll([1, 2], members, at=2, pods=pods, sidecars=answers).replace is None


def test_a_newer_revision_replaces_a_pod_that_the_previous_one_broke() -> None:
    """orders-2 runs a broken revision, and a newer one is available."""
    members = [member(0), member(1), member(2, ready=False, partitions_owned=0, intent=DRAIN)]
    broken = pod(2, revision="revision-0", ready=False)
    made = roll([0, 1], members, at=2, pods={2: broken})
    assert made.replace == DeletePod("orders-2", "pod-2")


def test_a_broken_pod_is_replaced_only_while_the_updated_pods_are_available() -> None:
    broken = member(1, ready=False, partitions_owned=0)
    pods = {1: pod(1, revision=OLD, ready=False), 2: pod(2, ready=False)}
    made = roll([0, 1], [member(0), broken, drained(2, ready=False)], at=2, pods=pods)
    assert phase(made) == ("Restarting", "orders-2")
    made = roll([0, 1], [member(0), broken, drained(2)], at=2, pods={1: pods[1]})
    assert phase(made) == ("Restarting", "orders-1")


def test_a_broken_pod_goes_first() -> None:
    members = [member(0), dead(1), member(2)]
    made = roll([0, 1, 2], members, pods={1: pod(1, revision=OLD, ready=False)})
    assert phase(made) == ("Restarting", "orders-1")


def test_a_broken_pod_waits_while_another_is_terminating() -> None:
    members = [member(0), member(1), dead(2)]
    pods = {1: pod(1, deleting=True), 2: pod(2, revision=OLD, ready=False)}
    assert roll([0, 2], members, at=2, pods=pods).replace is None


def test_a_broken_pod_waits_while_another_is_missing() -> None:
    """The lease of orders-2 outlives its pod, so the member still appears alive."""
    seen = state(
        members=[member(0), member(1, ready=False, partitions_owned=0), member(2)],
        pods=(pod(0), pod(1, revision=OLD, ready=False)),
        status={"clusterID": UID, "roll": {"phase": "Restarting", "pod": "orders-2"}},
    )
    assert phase(plan_rolling(seen)) == ("Restarting", "orders-2")


# --- unhealthy pods that own partitions or lead


def not_ready(*ordinals: int) -> dict[int, PodSeen]:
    return {ordinal: pod(ordinal, revision=OLD, ready=False) for ordinal in ordinals}


def test_a_broken_pod_preempts_a_serving_pod() -> None:
    """orders-2 was chosen while it was briefly down, and has recovered."""
    members = [member(0), member(1, ready=False, partitions_owned=0), drained(2)]
    made = roll([0, 1, 2], members, at=2, pods=not_ready(1))
    assert phase(made) == ("Restarting", "orders-1")
    assert made.replace is None  # the pod is recorded first
    assert made.wanted == {101: DRAIN}  # orders-2 serves again
    assert EventReason.POD_REPLACED not in [event.reason for event in made.events]


def test_the_unready_pod_goes_first_among_unhealthy_pods() -> None:
    """While it is unready, the disruption budget blocks all other evictions."""
    idle = {"ready": False, "partitions_owned": 0}
    members = [member(0), member(1, **idle), member(2, **idle)]
    made = roll([0, 1, 2], members, pods={1: pod(1, revision=OLD, ready=False)})
    assert phase(made) == ("Restarting", "orders-1")


def test_a_briefly_silent_pod_does_not_preempt_the_current_one() -> None:
    members = [member(0), member(1, last_heard_ms=3_000), drained(2)]
    away = {1: pod(1, revision=OLD, ready=False)}
    assert phase(roll([0, 1, 2], members, at=2, pods=away)) == ("Waiting", "orders-2")


def test_an_unhealthy_owner_is_drained_first() -> None:
    made = roll([0, 1, 2], [member(0), member(1), drained(2)], at=2, pods=not_ready(1))
    assert phase(made) == ("Draining", "orders-1")
    assert made.wanted == {101: DRAIN}
    assert made.replace is None
    done = [member(0), drained(1), member(2)]
    assert roll([0, 1, 2], done, at=1, pods=not_ready(1)).replace == DeletePod("orders-1", "pod-1")


def test_an_unhealthy_leader_transfers_leadership_first() -> None:
    members = [drained(0, ready=False), member(1), member(2)]
    made = roll([0, 1, 2], members, at=2, pods=not_ready(0))
    assert phase(made) == ("TransferringLeadership", "orders-0")
    made = roll([0, 1, 2], members, at=0, pods=not_ready(0))
    assert made.transfer == TransferLeader(101)
    assert made.replace is None


def test_a_broken_leader_goes_first_if_the_only_owner_has_no_receiver() -> None:
    members = [member(0, ready=False, partitions_owned=0), member(1, role=Role.LEARNER)]
    seen = state(members=members, count=2, pods=tuple(not_ready(0, 1).values()))
    assert phase(plan_rolling(seen)) == ("Restarting", "orders-0")


def test_unhealthy_pods_do_not_wait_for_each_other() -> None:
    assert phase(roll([0, 1, 2], pods=not_ready(1, 2))) == ("Draining", "orders-2")
    behind = [member(0), member(1, caught_up=False), member(2)]
    assert phase(roll([0, 1, 2], behind, pods=not_ready(1, 2))) == ("Waiting", None)


def test_an_unhealthy_pod_waits_for_one_that_is_being_replaced() -> None:
    ending = {"revision": OLD, "ready": False, "deleting": True}
    made = roll([0, 1, 2], at=2, pods={**not_ready(1), 2: pod(2, **ending)})
    assert phase(made) == ("Restarting", "orders-2")
    made = roll([0, 1, 2], pods={**not_ready(2), 1: pod(1, **ending)})
    assert phase(made) == ("Waiting", None)
    gone = state(pods=(pod(0), *not_ready(2).values()))
    assert phase(plan_rolling(gone)) == ("Waiting", None)


def test_an_unhealthy_owner_waits_while_an_updated_pod_is_unhealthy() -> None:
    made = roll([0, 1], pods={**not_ready(1), 2: pod(2, ready=False)})
    assert phase(made) == ("Waiting", None)
    assert made.wanted == {}


def test_an_unhealthy_pod_does_not_wait_for_a_scale_down() -> None:
    """The scale-down may be waiting for this pod to take partitions."""
    members = [member(0, ready=False, partitions_owned=0), member(1), member(2)]
    made = roll([0, 1, 2], members, pods=not_ready(0), have=4)
    assert phase(made) == ("TransferringLeadership", "orders-0")


# --- small clusters


def alone(**changes: Any) -> Rolling:
    seen = state(
        members=[member(0, **changes)],
        count=1,
        pods=(pod(0, revision=OLD),),
        status={"clusterID": UID, "roll": {"pod": "orders-0", "phase": "Restarting"}},
    )
    return plan_rolling(seen)


def test_the_only_member_is_evicted_without_a_drain() -> None:
    assert alone().replace == EvictPod("orders-0", "pod-0")


def test_the_only_voter_is_kept_if_the_spec_wants_more_voters() -> None:
    members = [
        member(0, partitions_owned=0),
        member(1, role=Role.LEARNER),
        member(2, role=Role.LEARNER),
    ]
    made = roll([0], members, at=0)
    assert made.replace is None
    assert phase(made)[0] == "Waiting"
    assert roll([0], members, at=0, spec={"voters": 1}).replace is not None


# --- waiting for other changes


def test_a_scale_down_goes_before_the_next_step() -> None:
    members = [member(0), member(1), drained(2)]
    made = roll([0, 1, 2], members, at=2, have=4)
    assert made.replace is None
    assert made.wanted == {}
    made = roll([0, 1, 2], have=4)
    assert phase(made) == ("Waiting", None)
    assert made.wanted == {}


def test_no_member_is_drained_without_a_target() -> None:
    cordoned = [member(0, intent=CORDON), member(1, intent=CORDON), member(2)]
    made = roll([0, 1, 2], cordoned)
    assert phase(made) == ("Waiting", None)
    assert made.wanted == {}
    ours = {"intents": [record(101, "cordon")]}
    assert phase(roll([0, 1, 2], cordoned, status=ours)) == ("Draining", "orders-2")
    theirs = {"intents": [record(101, "drain", before="cordon")]}
    assert phase(roll([0, 1, 2], cordoned, status=theirs)) == ("Waiting", None)


def test_the_status_shows_the_kubernetes_reason() -> None:
    pods = {1: pod(1, ready=False, problem=PodProblem("CrashLoopBackOff", container="app"))}
    made = roll([0, 2], pods=pods)
    assert made.status is not None
    assert "orders-1 failed: app: CrashLoopBackOff" in made.status["reason"]


def test_before_there_is_a_cluster_outdated_pods_are_deleted() -> None:
    new = {"view": False, "status": {"clusterID": ""}}
    assert roll([2], sidecars={}, **new).replace == DeletePod("orders-2", "pod-2")
    assert roll([2], **new).replace is None, "adopted pods with state may be serving"


def test_a_silent_pod_is_updated_during_the_bootstrap_if_its_disk_stays() -> None:
    """The sidecar has not answered since the Bootstrap call; it may lack memory."""
    begun = {"bootstrap": {"pod": "orders-0", "podUID": "pod-0", "claimUID": "claim-0"}}
    old = tuple(pod(ordinal, revision=OLD) for ordinal in range(3))

    def replaced(**changes: Any) -> object:
        seen = state(view=False, members=[], pods=old, **changes)
        return plan_rolling(seen).replace

    assert replaced(status=begun, sidecars={}) == DeletePod("orders-0", "pod-0")
    answering = {f"orders-{ordinal}": sidecar(ordinal, cluster_id="") for ordinal in range(3)}
    assert replaced(status=begun, sidecars=answering) is None
    on_the_pod = {"bootstrap": {**begun["bootstrap"], "claimUID": ""}}
    assert replaced(status=on_the_pod, sidecars={}) is None


def test_without_a_leader_everything_is_held() -> None:
    made = roll([0, 1, 2], view=False, at=2)
    assert made.replace is None
    assert made.status == {"phase": "Draining", "pod": "orders-2", "lastProgress": ago(0)}


def test_without_a_leader_a_sidecar_that_cannot_run_gets_the_newest_revision() -> None:
    """Otherwise fixing the image or setting that broke the majority would have no effect."""
    broken = PodProblem("CrashLoopBackOff", container=names.SIDECAR_CONTAINER)
    application = PodProblem("CrashLoopBackOff", container="app")

    def deletion(*, sidecars: dict[str, Any], spec: Any = None, **changes: Any) -> Any:
        down = pod(2, **{"revision": OLD, "ready": False, "problem": broken, **changes})
        return roll([0, 1], view=False, pods={2: down}, sidecars=sidecars, spec=spec).replace

    alone = {"orders-0": sidecar(0)}
    assert deletion(sidecars=alone) == DeletePod("orders-2", "pod-2")
    assert deletion(sidecars={**alone, "orders-2": sidecar(2)}) is None
    assert deletion(sidecars=alone, problem=application) is None
    assert deletion(sidecars=alone, problem=None, creating_since=ago(1_000)) is None
    assert deletion(sidecars=alone, problem=None, creating_since=ago(3_600_000)) is not None
    assert deletion(sidecars=alone, revision=NEWEST) is None
    assert deletion(sidecars=alone, deleting=True) is None
    assert deletion(sidecars=alone, spec={"storage": {"ephemeral": True}}) is None


def test_while_the_newest_revision_is_not_known_everything_is_held() -> None:
    unknown = StatefulSetSeen("set-uid", "9", 3, "", "1Gi")
    members = [member(0), member(1, intent=CORDON), drained(2)]
    for stateful_set in (unknown, None):
        made = roll([0, 1, 2], members, at=2, stateful_set=stateful_set)
        assert made.replace is None
        assert made.wanted == {101: CORDON, 102: DRAIN}
        assert made.active
    assert not roll([0, 1, 2], stateful_set=unknown).active


def test_a_missing_pod_stays_the_current_one() -> None:
    members = [member(0), member(1), dead(2)]
    seen = state(
        members=members,
        pods=(pod(0, revision=OLD), pod(1, revision=OLD)),
        status={"clusterID": UID, "roll": {"phase": "Restarting", "pod": "orders-2"}},
    )
    made = plan_rolling(seen)
    assert phase(made) == ("Restarting", "orders-2")
    assert made.replace is None


def test_a_pod_is_not_deleted_twice_before_there_is_a_cluster() -> None:
    pods = {2: pod(2, revision=OLD, deleting=True)}
    assert roll([], view=False, status={"clusterID": ""}, pods=pods).replace is None


def stalled(minutes: int, **changes: Any) -> Rolling:
    """Plan a roll in which the drain of orders-2 has made no progress for `minutes`."""
    before = {
        "phase": "Draining",
        "revision": "revision-2",
        "pod": "orders-2",
        "updated": 0,
        "remaining": 1,
        "since": ago(3_600_000),
        "lastProgress": ago(minutes * 60_000),
    }
    members = [member(0), member(1), drained(2, partitions_owned=1)]
    return roll([0, 1, 2], members, status={"roll": before}, **changes)


def test_a_stalled_drain_waits_for_skip_drain_check() -> None:
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    assert not stalled(0).stalled
    assert stalled(0, annotations=skip).replace is None
    made = stalled(5)
    assert made.stalled
    assert made.replace is None
    made = stalled(5, annotations=skip)
    assert not made.stalled
    assert made.replace == EvictPod("orders-2", "pod-2")
