"""Planned operations on a healthy cluster: no request may fail, no partition has two owners."""

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME
from tests.kube.testbed.kubectl import Kubectl


def test_the_chart_installs_an_operator_that_is_ready(installation: Installation) -> None:
    assert len(installation.pods()) == 2


def test_a_small_manifest_makes_a_cluster_that_serves(harness: Harness) -> None:
    with harness.scenario("apply", graceful=True):
        harness.apply()
    assert harness.status()["clusterID"] == harness.resource()["metadata"]["uid"]


def test_scaling_up_moves_partitions_to_the_new_pods(harness: Harness) -> None:
    with harness.scenario("scale 3 to 5", graceful=True):
        harness.scale(5)
    owned = {member["name"]: member["partitions"] for member in harness.status()["members"]}
    assert max(owned.values()) - min(owned.values()) <= 1, owned


def test_scaling_down_drains_first_and_leaves_nothing(harness: Harness) -> None:
    with harness.scenario("scale 5 to 2", graceful=True):
        harness.scale(2)
    harness.wait("the claims of leavers to go", lambda: len(data_claims(harness)) == 2)


def test_a_target_that_is_changed_in_the_middle_of_a_drain_is_followed(harness: Harness) -> None:
    with harness.scenario("scale 2 to 4, and back to 3 during the drain to 2", graceful=True):
        harness.scale(4)
        harness.wait_whole()
        harness.scale(2)
        harness.wait("the drain", lambda: harness.status().get("scaling", {}).get("phase"))
        harness.scale(3)


def test_a_change_of_the_image_replaces_every_pod_the_leader_last(harness: Harness) -> None:
    leader = harness.leader()
    with harness.scenario("change of image", graceful=True):
        harness.apply(image=harness.images.app_next)
    pods = sorted(harness.pods(), key=lambda pod: str(pod["metadata"]["creationTimestamp"]))
    images = {pod["spec"]["containers"][0]["image"] for pod in pods}
    assert images == {harness.images.app_next}
    assert pods[-1]["metadata"]["name"] == leader


def test_a_deleted_pod_hands_over_first(harness: Harness) -> None:
    with harness.scenario("delete a pod", graceful=True):
        before = harness.uid(f"{NAME}-1")
        harness.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
        harness.wait_replaced(f"{NAME}-1", before)


def test_the_leaders_pod_hands_over_too(harness: Harness) -> None:
    leader = harness.leader()
    with harness.scenario("delete the leader's pod", graceful=True):
        before = harness.uid(leader)
        harness.kubectl("delete", "pod", leader, "--wait=false")
        harness.wait_replaced(leader, before)


def test_evictions_come_one_at_a_time_and_the_evicted_pod_hands_over(harness: Harness) -> None:
    harness.kubectl("wait", f"pdb/{NAME}", "--for=jsonpath={.status.disruptionsAllowed}=1")
    with harness.scenario("evict a pod", graceful=True):
        before = harness.uid(f"{NAME}-2")
        harness.evict(f"{NAME}-2")
        assert "disruption budget" in harness.eviction_refused(f"{NAME}-0")
        harness.wait_replaced(f"{NAME}-2", before)


def test_a_claim_that_is_deleted_with_its_pod_makes_a_new_member(harness: Harness) -> None:
    name = f"{NAME}-1"
    ident = member_ids(harness)[name]
    with harness.scenario("delete a claim and its pod", graceful=True):
        before = harness.uid(name)
        harness.kubectl("delete", "pvc", f"parti-data-{name}", "--wait=false")
        harness.kubectl("delete", "pod", name, "--wait=false")
        harness.wait_replaced(name, before)
    assert member_ids(harness)[name] != ident


def test_a_drained_node_is_left_without_a_failure(harness: Harness, kubectl: Kubectl) -> None:
    node = str(harness.pod(f"{NAME}-0")["spec"]["nodeName"])
    try:
        with harness.scenario("kubectl drain", graceful=True):
            kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", deadline_s=120)
            assert node not in {pod["spec"].get("nodeName") for pod in harness.pods()}
    finally:
        kubectl("uncordon", node)


def data_claims(harness: Harness) -> list[str]:
    return [name for name in harness.claims() if name.startswith("parti-data-")]


def member_ids(harness: Harness) -> dict[str, str]:
    return {member["name"]: member["memberID"] for member in harness.status()["members"]}
