"""Pausing a cluster, running into a quota, and installing a second operator."""

import json
import time

import pytest

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import rendered
from tests.kube.scenarios.objects import NAME

STILL_S = 15.0
QUOTA = "three"


@pytest.fixture(scope="module", autouse=True)
def _applied(harness: Harness) -> None:
    harness.apply()
    harness.wait_whole()


def condition_of(harness: Harness, kind: str) -> tuple[str, str, str]:
    """Return the status, reason and message of a condition."""
    [row] = [each for each in harness.status()["conditions"] if each["type"] == kind]
    return row["status"], row["reason"], row["message"]


def test_a_pause_in_the_middle_of_a_roll_leaves_all_members_serving(harness: Harness) -> None:
    with harness.scenario("pause in the middle of a roll", graceful=True):
        harness.apply(image=harness.images.app_next)
        harness.wait("a drain", lambda: harness.status().get("intents"))
        harness.change(paused=True)

        def all_serve() -> bool:
            members = harness.status().get("members", [])
            return len(members) == 3 and all(member["partitions"] for member in members)

        harness.wait("the pause", lambda: harness.status().get("phase") == "Paused")
        harness.wait("every member to own partitions", all_serve)
        harness.wait(
            "the reason", lambda: "have an older revision" in condition_of(harness, "Paused")[2]
        )
        harness.wait("the end of the drain", lambda: "intents" not in harness.status())
        harness.change(paused=False)


def test_a_quota_that_refuses_a_pod_is_in_the_condition(harness: Harness) -> None:
    hard = {"pods": str(len(harness.pods()))}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": QUOTA}}
    with harness.scenario("scale up against a quota", graceful=True):
        harness.kubectl.apply({**quota, "spec": {"hard": hard}})
        counted = "--for=jsonpath={.status.used.pods}"  # the quota is not enforced before this
        harness.kubectl("wait", f"resourcequota/{QUOTA}", counted)
        harness.scale(4)
        harness.wait("the refusal", lambda: condition_of(harness, "Degraded")[1] == "FailedCreate")
        assert "exceeded quota" in condition_of(harness, "Degraded")[2]
        assert condition_of(harness, "Ready")[0] == "True"
        harness.kubectl("delete", "resourcequota", QUOTA)


def test_the_admin_of_a_namespace_installs_an_operator_which_leaves_the_cluster_to_the_first(
    harness: Harness,
) -> None:
    """The installation uses only a namespace admin's rights; the CRD and its roles already
    exist.
    """
    namespace = harness.kubectl.namespace
    account = f"{namespace}:team"
    harness.kubectl("create", "serviceaccount", "team")
    subject = f"--serviceaccount={account}"
    harness.kubectl("create", "rolebinding", "team", "--clusterrole=admin", subject)
    values = {"crds": {"install": False}, "rbac": {"aggregate": False}, "replicas": 1}
    items = rendered(harness.images, values, release="team", namespace=namespace)
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    admin = f"--as=system:serviceaccount:{account}"

    def generation() -> int:
        child = harness.child("apis/apps/v1", "statefulsets", NAME)
        assert child is not None
        return int(child["metadata"]["generation"])

    before = generation()
    harness.kubectl("apply", admin, "--filename=-", given=listing)
    try:
        harness.wait(
            "the second operator to report the conflict",
            lambda: "AnotherOperator" in harness.kubectl("get", "events"),
            deadline_s=90,
        )
        time.sleep(STILL_S)  # two competing operators would write the StatefulSet a dozen times
        assert generation() == before
        assert harness.status()["operator"] == "parti-system/parti-operator"
        second = "--selector=app.kubernetes.io/instance=team"
        harness.kubectl("wait", "pod", second, "--for=condition=Ready=False")
    finally:
        harness.kubectl("delete", admin, "--filename=-", given=listing)
