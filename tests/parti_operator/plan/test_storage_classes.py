"""The status names a missing or differing storage class, and a remedy that deletes no data."""

import pytest

from parti_operator.observed import ClaimSeen, PodProblem
from parti_operator.plan import plan
from tests.parti_operator.plan.observations import NOW_MS, ago, observed, pod, quiet

UNBOUND = "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims."


def claims(storage_class, bound):
    return tuple(
        ClaimSeen(
            f"parti-data-orders-{o}",
            f"c{o}",
            o,
            "",
            "1Gi",
            bound=o < bound,
            storage_class=storage_class,
        )
        for o in range(3)
    )


def degraded(wanted, found, waited_s, bound=0):
    problem = PodProblem("Unschedulable", UNBOUND, since=ago(waited_s * 1000))
    seen = observed(
        spec={"storage": {"className": wanted} if wanted else {}},
        status={},
        view=False,
        sidecars={},
        pods=tuple(pod(o, node="", ready=False, problem=problem) for o in range(3)),
        claims=claims(found, bound),
    )
    [row] = (row for row in plan(seen, NOW_MS).status["conditions"] if row["type"] == "Degraded")
    return row["message"]


@pytest.mark.parametrize(
    ("wanted", "found", "after_s", "remedy"),
    [
        (None, None, 10, "is-default-class=true"),
        (None, None, 10, "delete particluster/orders pvc/parti-data-orders-0 pvc/"),
        ("gp3", None, 10, "delete pvc/parti-data-orders-0 pod/orders-0 pvc/"),
        ("gp3", "pg3", 120, "delete pvc/parti-data-orders-0 pod/orders-0 pvc/"),
        ("pg3", "pg3", 120, "'pg3' has provided no volume"),
    ],
)
def test_claims_that_get_no_volume_are_explained(wanted, found, after_s, remedy):
    assert degraded(wanted, found, after_s - 1) == ""
    assert remedy in degraded(wanted, found, after_s)
    assert "pvc/parti-data-orders-0" not in degraded(wanted, found, after_s, bound=1)


@pytest.mark.parametrize(
    ("spec", "remedy"),
    [
        ({"storage": {"className": "premium"}}, "delete one claim"),
        ({"storage": {"className": "premium"}, "voters": 1}, "restore a backup"),
        ({"storage": {"className": "magnetic"}}, None),
        ({}, None),
    ],
)
def test_volumes_of_another_class_get_a_warning(spec, remedy):
    status = plan(quiet(spec=spec, claims=claims("magnetic", 3)), NOW_MS).status
    warnings = [text for text in status.get("warnings", ()) if "(magnetic)" in text]
    assert [remedy in text for text in warnings] == ([True] if remedy else [])
