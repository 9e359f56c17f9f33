"""Pausing a cluster, running into a quota, and installing a second operator."""

from __future__ import annotations

import json
import time
from typing import Any

import pytest

from tests.kube.scenarios.installation import rendered
from tests.kube.scenarios.objects import NAME
from tests.kube.scenarios.world import World

STILL_S = 15.0
QUOTA = "three"


@pytest.fixture(scope="module", autouse=True)
def _applied(world: World) -> None:
    world.apply()
    world.wait_whole()


def patch(world: World, **spec: Any) -> None:
    text = json.dumps({"spec": spec})
    world.kubectl("patch", "particluster", NAME, "--type=merge", f"--patch={text}")


def condition_of(world: World, kind: str) -> tuple[str, str, str]:
    """Return the status, reason and message of a condition."""
    [row] = [each for each in world.status()["conditions"] if each["type"] == kind]
    return row["status"], row["reason"], row["message"]


def test_a_pause_in_the_middle_of_a_roll_leaves_all_members_serving(world: World) -> None:
    with world.scenario("pause in the middle of a roll", graceful=True):
        world.apply(image=world.images.app_next)
        world.wait("a drain", lambda: world.status().get("intents"))
        patch(world, paused=True)

        def all_serve() -> bool:
            members = world.status().get("members", [])
            return len(members) == 3 and all(member["partitions"] for member in members)

        world.wait("the pause", lambda: world.status().get("phase") == "Paused")
        world.wait("every member to own partitions", all_serve)
        world.wait(
            "the reason", lambda: "have an older revision" in condition_of(world, "Paused")[2]
        )
        world.wait("the end of the drain", lambda: "intents" not in world.status())
        patch(world, paused=False)


def test_a_quota_that_refuses_a_pod_is_in_the_condition(world: World) -> None:
    hard = {"pods": str(len(world.pods()))}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": QUOTA}}
    with world.scenario("scale up against a quota", graceful=True):
        world.kubectl.apply({**quota, "spec": {"hard": hard}})
        counted = "--for=jsonpath={.status.used.pods}"  # the quota is not enforced before this
        world.kubectl("wait", f"resourcequota/{QUOTA}", counted)
        world.scale(4)
        world.wait("the refusal", lambda: condition_of(world, "Degraded")[1] == "FailedCreate")
        assert "exceeded quota" in condition_of(world, "Degraded")[2]
        assert condition_of(world, "Ready")[0] == "True"
        world.kubectl("delete", "resourcequota", QUOTA)


def test_the_admin_of_a_namespace_installs_an_operator_which_leaves_the_cluster_to_the_first(
    world: World,
) -> None:
    """The installation uses only a namespace admin's rights; the CRD and its roles already
    exist.
    """
    namespace = world.kubectl.namespace
    account = f"{namespace}:team"
    world.kubectl("create", "serviceaccount", "team")
    subject = f"--serviceaccount={account}"
    world.kubectl("create", "rolebinding", "team", "--clusterrole=admin", subject)
    values = {"crds": {"install": False}, "rbac": {"aggregate": False}, "replicas": 1}
    items = rendered(world.images, values, release="team", namespace=namespace)
    listing = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    admin = f"--as=system:serviceaccount:{account}"

    def generation() -> int:
        child = world.child("apis/apps/v1", "statefulsets", NAME)
        assert child is not None
        return int(child["metadata"]["generation"])

    before = generation()
    world.kubectl("apply", admin, "--filename=-", given=listing)
    try:
        world.wait(
            "the second operator to report the conflict",
            lambda: "AnotherOperator" in world.kubectl("get", "events"),
            deadline_s=90,
        )
        time.sleep(STILL_S)  # two competing operators would write the StatefulSet a dozen times
        assert generation() == before
        assert world.status()["operator"] == "parti-system/parti-operator"
        second = "--selector=app.kubernetes.io/instance=team"
        world.kubectl("wait", "pod", second, "--for=condition=Ready=False")
    finally:
        world.kubectl("delete", admin, "--filename=-", given=listing)
