"""Messages are unaffected when the operator dies or the cluster's objects are damaged."""

import json
from typing import Any

import pytest

from tests.kube.scenarios.encryption import mode
from tests.kube.scenarios.harness import Harness, is_ending
from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME

REPAIRED_S = 5.0
_OPERATOR = "operator"
PLACES = {
    "statefulset": ("apis/apps/v1", "statefulsets"),
    "service": ("api/v1", "services"),
    "poddisruptionbudget": ("apis/policy/v1", "poddisruptionbudgets"),
    "configmap": ("api/v1", "configmaps"),
}
# The child objects, each with a harmful edit.
CHILDREN: dict[str, Any] = {
    f"statefulset/{NAME}": {"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 1}}}},
    f"service/{NAME}": {"spec": {"selector": {"app": "other"}}},
    f"service/{NAME}-peers": {"spec": {"publishNotReadyAddresses": False}},
    f"poddisruptionbudget/{NAME}": {"spec": {"maxUnavailable": 3}},
    f"configmap/{NAME}-sidecar": {"data": {"sidecar.yaml": "drain_ms: 1"}},
}


@pytest.fixture(scope="module", autouse=True)
def _applied(harness: Harness) -> None:
    harness.apply()


@pytest.fixture(autouse=True)
def _whole(harness: Harness, _applied: None) -> None:
    """Wait until the cluster has recovered from the previous test."""
    harness.wait_whole()


def test_another_operator_continues_a_scale_down_when_the_leader_dies(
    harness: Harness, installation: Installation
) -> None:
    harness.scale(4)
    harness.wait_whole()
    holder, leader = installation.holder(), installation.leader()
    with harness.scenario("scale 4 to 3, the leading operator killed meanwhile", graceful=True):
        harness.scale(3)
        harness.wait("the scale-down", lambda: harness.status().get("scaling"))
        harness.kill_container(installation.pod(leader), _OPERATOR)
        # Either the standby or the restarted container may win.
        harness.wait("another one to lead", lambda: installation.holder() not in {"", holder})
    installation.wait_ready()


def test_a_roll_continues_after_all_operators_died(
    harness: Harness, installation: Installation
) -> None:
    with harness.scenario("change of image, both operators killed meanwhile", graceful=True):
        harness.apply(image=harness.images.app_next)
        harness.wait("the roll", lambda: harness.status().get("roll"))
        harness.wait("a pod that ends", lambda: any(map(is_ending, harness.pods())))
        for pod in installation.pods():
            harness.kill_container(pod, _OPERATOR)
    assert {pod["spec"]["containers"][0]["image"] for pod in harness.pods()} == {
        harness.images.app_next
    }
    installation.wait_ready()


def test_children_that_are_deleted_come_back_at_once(harness: Harness) -> None:
    def uids() -> set[str]:
        return {child["metadata"]["uid"] for child in children(harness)}

    before = uids()
    names = [name for name in CHILDREN if not name.startswith("statefulset")]
    with harness.scenario("children deleted", graceful=True):
        harness.kubectl("delete", *names, "--wait=false")
        # kubectl 1.34 watches by name: if the operator is faster, it would wait for the replacement
        # to be deleted.
        harness.kubectl("delete", "statefulset", NAME, "--cascade=orphan", "--wait=false")
        harness.wait("the children to go", lambda: not uids() & before)
        harness.wait("all children again", lambda: len(uids()) == len(CHILDREN), REPAIRED_S)
        assert mode(harness) == "require"


def test_children_that_are_edited_are_repaired_at_once(harness: Harness) -> None:
    def asked() -> list[Any]:
        return [child.get("spec") or child["data"] for child in children(harness)]

    before = asked()
    with harness.scenario("children edited", graceful=True):
        for name, edit in CHILDREN.items():
            harness.kubectl("patch", name, "--type=merge", f"--patch={json.dumps(edit)}")
        harness.wait("all children as before", lambda: asked() == before, REPAIRED_S)


def children(harness: Harness) -> list[dict[str, Any]]:
    """Return the child objects that exist."""
    names = (name.split("/") for name in CHILDREN)
    found = (harness.child(*PLACES[kind], name) for kind, name in names)
    return [child for child in found if child is not None]


def test_a_recreated_cluster_resumes_from_its_disks(harness: Harness) -> None:
    before = harness.status()["clusterID"]
    with harness.scenario("PartiCluster deleted and made again", graceful=False):
        harness.kubectl("delete", "particluster", NAME)
        harness.wait("all pods to go", lambda: not harness.pods())
        harness.apply()
    assert harness.status()["clusterID"] == before
