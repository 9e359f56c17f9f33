"""The revision of created pods, while the roll replaces a pod and others come or go."""

import pytest

from parti_operator.observed import PodProblem, StatefulSetSeen
from tests.parti_operator.plan.observations import NEWEST, ago, pod
from tests.parti_operator.plan.roll_observations import OLD, roll

GROWN = {"spec": {"replicas": 5}}
REFUSED = {"refused_pods": {"orders-3": PodProblem("FailedCreate", "violates PodSecurity")}}


def falls_back(old=(0, 1, 2), newest=NEWEST, others=(), **changes):
    """Return whether created pods get the fallback while the roll's pod 2 terminates."""
    pods = {each.ordinal: each for each in (pod(2, revision=OLD, deleting=True), *others)}
    seen = StatefulSetSeen("set-uid", "9", 3, newest, "1Gi", current_revision=OLD)
    return roll(old, at=2, pods=pods, stateful_set=seen, **changes).falls_back


@pytest.mark.parametrize(
    "moment",
    [{}, {"old": (0, 2)}, {"view": False}, {"newest": ""}],
    ids=["first pod", "second pod", "election", "controller lags"],
)
def test_the_pods_of_a_scale_up_get_the_fallback(moment):
    assert (falls_back(**moment), falls_back(**moment, **GROWN)) == (False, True)


def test_pods_that_kubernetes_refuses_do_not_keep_the_newest_revision_from_the_replaced_one():
    assert not falls_back(**GROWN, **REFUSED)


@pytest.mark.parametrize(("grace_left_ms", "expected"), [(5_000, True), (-5_000, False)])
def test_another_terminating_pod_gets_the_fallback_unless_it_is_stuck(grace_left_ms, expected):
    other = pod(1, revision=OLD, deleting=True, ends_by=ago(-grace_left_ms))
    assert falls_back(others=[other]) == expected
