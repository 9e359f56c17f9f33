"""Failing pods: which reason the conditions show, and which remedy they suggest."""

from typing import Any

import pytest

from parti_operator.observed import Observed, PodProblem, PodSeen
from parti_operator.plan import plan
from parti_operator.plan.model.pod_problems import (
    CREATING_MS_MAX,
    LISTED_MAX,
    failing_pods,
    listed,
)
from tests.parti_operator.plan.observations import (
    NOW_MS,
    UID,
    ago,
    blank,
    dead,
    member,
    pod,
    quiet,
    state,
)

ROOT = PodProblem(
    "CreateContainerConfigError",
    "container has runAsNonRoot and image will run as root",
    "app",
)
USER_0 = PodProblem(ROOT.reason, "container's runAsUser breaks non-root policy", "chown")
NO_SECRET = PodProblem("CreateContainerConfigError", 'secret "keys" not found', "app")
NO_IMAGE = PodProblem("ImagePullBackOff", 'Back-off pulling image "orders:9"', "app")
CRASH = PodProblem("CrashLoopBackOff", "it exited with code 1 (Error)", "app")
NO_NODE = PodProblem("Unschedulable", "0/3 nodes are available: 3 Insufficient cpu")
EVICTED = PodProblem("Evicted", "the node was low on memory")
FROM_BAD_TO_WORSE = (NO_NODE, EVICTED, CRASH, NO_IMAGE, ROOT)


def failing(ordinal: int, problem: PodProblem) -> PodSeen:
    return pod(ordinal, ready=False, problem=problem)


def conditions(seen: Observed) -> dict[str, tuple[str, str, str]]:
    rows = plan(seen, NOW_MS).status["conditions"]
    return {row["type"]: (row["status"], row["reason"], row["message"]) for row in rows}


def with_pods(*pods: PodSeen, **changes: Any) -> Observed:
    return quiet(count=len(pods), pods=pods, **changes)


@pytest.mark.parametrize(
    ("problem", "advice"),
    [
        (ROOT, "template.spec.securityContext.runAsUser"),
        (ROOT, "runAsNonRoot: false"),
        (USER_0, "runAsNonRoot: false in the securityContext of chown"),
        (NO_SECRET, "a ConfigMap or Secret that the container names may be missing"),
        (NO_IMAGE, "imagePullSecrets"),
        (CRASH, "kubectl logs orders-2 -c app --previous"),
        (NO_NODE, "0/3 nodes are available"),
        (EVICTED, "low on memory"),
    ],
)
def test_conditions_show_the_reason_and_a_remedy(problem: PodProblem, advice: str) -> None:
    found = conditions(with_pods(pod(0), pod(1), failing(2, problem)))
    for kind, status in (("Ready", "False"), ("Degraded", "True")):
        assert found[kind][:2] == (status, problem.reason)
        assert problem.message in found[kind][2]
        assert advice in found[kind][2]


@pytest.mark.parametrize(
    ("message", "advice"),
    [
        ('violates PodSecurity "restricted:latest": runAsNonRoot != true', "set these fields"),
        ("failed quota: team: must specify limits.cpu for: parti-sidecar", "sidecar.resources"),
        ("maximum memory usage per Container is 128Mi, but limit is 1Gi", "sidecar.resources"),
        ('serviceaccount "shop" not found', "serviceAccountName"),
    ],
)
def test_a_refused_pod_gets_a_remedy(message: str, advice: str) -> None:
    refused = {"orders-2": PodProblem("FailedCreate", message)}
    [found] = failing_pods(state(pods=(pod(0), pod(1)), refused_pods=refused))
    assert advice in found.advice


@pytest.mark.parametrize("how", [{"view": False}, {"members": [member(0), dead(1), dead(2)]}])
def test_no_claim_is_to_be_deleted_without_a_majority_of_other_voters(how: dict[str, Any]) -> None:
    tied = PodProblem("Unschedulable", "2 node(s) had volume node affinity conflict")
    [found] = failing_pods(state(pods=(pod(0), pod(1), failing(2, tied)), **how))
    assert "Keep its claims" in found.advice
    assert "delete" not in found.advice


@pytest.mark.parametrize("number", range(1, len(FROM_BAD_TO_WORSE)))
def test_the_worst_pod_gives_the_reason(number: int) -> None:
    milder, worse = FROM_BAD_TO_WORSE[number - 1 : number + 1]
    found = conditions(with_pods(pod(0), failing(1, milder), failing(2, worse)))
    assert found["Ready"][1] == found["Degraded"][1] == worse.reason
    assert found["Degraded"][2].index("orders-2") < found["Degraded"][2].index("orders-1")


def test_pod_problems_are_reported_before_the_bootstrap() -> None:
    sidecars = {"orders-0": blank(0)}
    pods = (pod(0), failing(1, NO_NODE), failing(2, NO_IMAGE))
    found = conditions(with_pods(*pods, view=False, status={}, sidecars=sidecars))
    assert found["Ready"][:2] == ("False", "ImagePullBackOff")
    assert found["Degraded"][:2] == ("True", "ImagePullBackOff")


def test_a_roll_to_a_bad_image_degrades_though_the_cluster_is_ready() -> None:
    roll = {"phase": "Restarting", "pod": "orders-2"}
    pods = (pod(0, revision="old"), pod(1, revision="old"), failing(2, NO_IMAGE))
    found = conditions(with_pods(*pods, status={"clusterID": UID, "roll": roll}))
    assert found["Ready"][0] == "True"
    assert found["Degraded"][:2] == ("True", "ImagePullBackOff")
    assert "ImagePullBackOff" in found["Progressing"][2]


def test_a_long_container_creation_is_a_problem() -> None:
    """The kubelet gives no reason while it waits for a volume, and large images pull slowly."""
    young = pod(2, ready=False, creating_since=ago(CREATING_MS_MAX - 1_000))
    assert conditions(with_pods(pod(0), pod(1), young))["Ready"][1] == "PodsNotReady"
    old = pod(2, ready=False, creating_since=ago(CREATING_MS_MAX + 1_000))
    found = conditions(with_pods(pod(0), pod(1), old))
    assert found["Ready"][1] == found["Degraded"][1] == "ContainerCreating"
    assert "kubectl describe pod orders-2" in found["Degraded"][2]


def test_a_briefly_unready_pod_does_not_degrade_the_cluster() -> None:
    found = conditions(with_pods(pod(0), pod(1), pod(2, ready=False)))
    assert found["Ready"][:2] == ("False", "PodsNotReady")
    assert found["Degraded"][0] == "False"


def test_terminating_and_surplus_pods_are_not_failing() -> None:
    ending = pod(1, deleting=True, problem=CRASH)
    assert failing_pods(state(pods=(pod(0), ending, failing(2, CRASH)), spec={"replicas": 2})) == []


def test_failing_pods_beyond_the_limit_are_only_counted() -> None:
    many = failing_pods(state(count=6, pods=tuple(failing(o, CRASH) for o in range(6))))
    text = listed(many)
    assert text.count("CrashLoopBackOff") == LISTED_MAX
    assert text.endswith("and 3 more pods")
