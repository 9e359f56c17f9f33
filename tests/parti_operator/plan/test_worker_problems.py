"""A worker without its database, or one that refuses partitions, stops a roll and is reported."""

import pytest

from parti_operator.actions import DeletePod, EvictPod
from parti_operator.plan.planner import plan
from tests.parti_operator.plan.observations import NOW_MS, ago, member, observed, pod
from tests.parti_operator.plan.roll_observations import OLD, drained, phase, roll
from tests.parti_operator.plan.worker_observations import NO_DATABASE, sidecars

REFUSES = {"partitions_failed": 4, "failure": "KeyError: model"}
UNHEALTHY = {"failed_check": "health check: no route", "unhealthy": True}


def conditions(**changes):
    rows = plan(observed(**changes), NOW_MS).status["conditions"]
    return {row["type"]: row for row in rows}


@pytest.mark.parametrize(
    ("problem", "cause"),
    [(NO_DATABASE, "password"), (REFUSES, "KeyError"), (UNHEALTHY, "no route")],
)
def test_an_updated_pod_with_a_problem_stops_the_roll_and_lifts_the_drain(problem, cause) -> None:
    members = [member(0), drained(1), member(2)]
    made = roll([0, 1], members, at=1, sidecars=sidecars(pod2=problem))
    assert (phase(made), made.replace, made.wanted) == (("Waiting", None), None, {})
    assert cause in made.status["reason"]


@pytest.mark.parametrize("starting", [0, 3])
def test_the_next_pod_stays_until_the_updated_one_has_accepted_its_partitions(starting) -> None:
    members = [member(0), drained(1), member(2)]
    made = roll([0, 1], members, at=1, sidecars=sidecars(pod2={"partitions_starting": starting}))
    assert made.replace == (None if starting else EvictPod("orders-1", pod(1).uid))


def test_a_partition_that_fails_on_every_worker_does_not_stop_the_roll() -> None:
    failing = {f"pod{o}": refusing(3) for o in range(3)}
    made = roll([0, 1], [member(0), drained(1), member(2)], at=1, sidecars=sidecars(**failing))
    assert isinstance(made.replace, EvictPod)


@pytest.mark.parametrize("problem", [NO_DATABASE, REFUSES, UNHEALTHY])
def test_outdated_pods_with_a_problem_do_not_block_the_revision_that_fixes_it(problem) -> None:
    made = roll([0, 1], sidecars=sidecars(pod0=problem, pod1=problem))
    assert phase(made) == ("Draining", "orders-1")


def test_an_unready_pod_is_deleted_because_the_budget_may_refuse_its_eviction() -> None:
    unready = {o: pod(o, revision=OLD, ready=False) for o in (1, 2)}
    made = roll([0, 1, 2], [member(0), member(1), drained(2)], at=2, pods=unready)
    assert made.replace == DeletePod("orders-2", pod(2).uid)


def test_an_outage_of_the_database_degrades_a_ready_cluster() -> None:
    found = conditions(sidecars=sidecars(pod0=NO_DATABASE, pod2=NO_DATABASE))
    degraded = found["Degraded"]
    assert (found["Ready"]["status"], degraded["reason"]) == ("True", "DatabaseUnavailable")
    assert all(word in degraded["message"] for word in ("orders-0", "orders-2", "password"))


def test_a_lack_of_cpu_is_named_but_degrades_no_cluster_by_itself():
    short = {"lacks_cpu": True}
    alone = conditions(sidecars=sidecars(pod1=short))
    assert (alone["Degraded"]["status"], alone["Degraded"]["reason"]) == (
        "False",
        "SidecarLacksCpu",
    )
    usual = conditions(sidecars=sidecars())
    assert alone | {"Degraded": usual["Degraded"]} == usual
    beside = conditions(sidecars=sidecars(pod0=NO_DATABASE, pod1=short))
    assert beside["Degraded"]["reason"] == "DatabaseUnavailable"
    for found in (alone, beside):
        assert "orders-1: its sidecar lacks CPU" in found["Degraded"]["message"]
        assert "spec.sidecar.resources" in found["Degraded"]["message"]


def test_a_refusal_is_reported_after_the_partitions_have_moved_away() -> None:
    members = [member(0), member(1), member(2, partitions_owned=0)]
    degraded = conditions(members=members, sidecars=sidecars(pod2=REFUSES))["Degraded"]
    assert degraded["reason"] == "PartitionsRefused"
    assert "orders-2: its worker refuses partitions: KeyError" in degraded["message"]


def refusing(*partitions):
    errors = {each: f"corrupt row {each}" for each in partitions}
    return {"partitions_failed": len(errors), "errors_by_partition": errors}


@pytest.mark.parametrize(
    ("refused", "named"),
    [
        ([(3,), (3,), (3,)], "partition 3: corrupt row 3"),
        ([(1, 3), (3,), (2, 3)], "partition 3: corrupt row 3"),
        ([(5, 3), (3, 5), (3, 5)], "partitions 3, 5: corrupt row 3"),
        ([(3,), None, (3,)], "partition 3: corrupt row 3"),
        ([(1,), (2,), (3,)], None),
        ([(), (), ()], None),
    ],
)
def test_a_partition_that_every_worker_refuses_gives_only_a_warning(refused, named) -> None:
    """None stands for a pod without a worker."""
    members = [member(o, ready=each is not None) for o, each in enumerate(refused)]
    changes = {f"pod{o}": refusing(*each or ()) for o, each in enumerate(refused)}
    status = plan(observed(members=members, sidecars=sidecars(**changes)), NOW_MS).status
    warned = [text for text in status.get("warnings", ()) if "every worker" in text]
    assert warned == ([] if named is None else [f"every worker refuses {named}"])
    found = conditions(members=members, sidecars=sidecars(**changes))
    assert "every worker refuses" not in str(found)
    if len({len(each or ()) for each in refused}) == 1:  # a pod that refuses more is at fault
        assert found == conditions(sidecars=sidecars())


def test_a_partition_may_be_served_by_a_pod_whose_sidecar_does_not_answer() -> None:
    answering = sidecars(pod0=refusing(3), pod1=refusing(3))
    del answering["orders-2"]
    assert "every worker" not in str(plan(observed(sidecars=answering), NOW_MS).status)


def test_a_check_that_has_not_passed_yet_delays_the_roll_without_stopping_it() -> None:
    unchecked = sidecars(pod2={"failed_check": "first check: no result yet"})
    made = roll([0, 1], [member(0), member(1), drained(2)], at=2, sidecars=unchecked)
    assert (phase(made), made.replace, made.stalled) == (("Restarting", "orders-2"), None, "")
    assert "first check" in made.status["reason"]


@pytest.mark.parametrize(
    ("old", "min_ready_s", "failover", "ready_s", "waits"),
    [
        ([0, 1, 2], 0, "4s", 0, False),
        ([0, 1], 0, "4s", 13, True),
        ([0, 1], 0, "4s", 14, False),
        ([0, 1], 30, "60s", 89, True),
        ([0, 1], 30, "60s", 90, False),
    ],
)
def test_one_late_check_of_a_serving_pod_counts_only_while_that_pod_is_new(
    old, min_ready_s, failover, ready_s, waits
) -> None:
    late = sidecars(pod2={"failed_check": "health check: no answer in time"})
    spec = {"minReadySeconds": min_ready_s, "timeouts": {"unhealthyFailover": failover}}
    new = {} if 2 in old else {2: pod(2, ready_since=ago(1000 * ready_s))}
    made = roll(old, at=1, pods=new, sidecars=late, spec=spec)
    assert (made.status["phase"], made.stalled) == ("Waiting" if waits else "Draining", "")


def test_an_unhealthy_pod_degrades_the_cluster_after_it_has_given_up_its_partitions() -> None:
    members = [member(0), member(1), member(2, partitions_owned=0, ready=False)]
    degraded = conditions(members=members, sidecars=sidecars(pod2=UNHEALTHY))["Degraded"]
    assert degraded["reason"] == "WorkerUnhealthy"
    assert all(word in degraded["message"] for word in ("orders-2", "no route"))
