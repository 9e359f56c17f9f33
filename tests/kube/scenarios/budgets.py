"""Read a cluster's PodDisruptionBudget."""

from tests.kube.scenarios.objects import NAME


def budget(harness):
    return harness.child("apis/policy/v1", "poddisruptionbudgets", NAME)["status"]
