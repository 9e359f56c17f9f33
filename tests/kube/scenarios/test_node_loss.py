"""No single node stops a cluster, without `watch.nodes` and zone labels (G9)."""

import time

import pytest

from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME, PARTITIONS
from tests.process.recorder import boottime_ns

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]

ZONE = "topology.kubernetes.io/zone"
PAUSE_S_MAX = 5
DEAD_S = 10  # long enough that the node's return cannot be what ends the pause
DEADLINE_S = 300


def remove_zones(kubectl):
    kubectl("label", "nodes", "--all", f"{ZONE}-")


def nodes_of(pods):
    return {pod["spec"].get("nodeName") for pod in pods} - {None}


def wait_spread(harness):
    harness.wait_whole(DEADLINE_S)
    harness.wait("a pod on each node", lambda: len(nodes_of(harness.pods())) == 3, DEADLINE_S)
    harness.wait_whole(DEADLINE_S)


@pytest.fixture(scope="module", autouse=True)
def _without_zones(cluster, api, images, installation, harness):
    """An operator that reads no nodes, and its cluster, on nodes without zones."""
    cluster.nodes()  # skips unless on a testbed, so that no user's nodes lose their labels
    nodes = [node["metadata"] for node in cluster.kubectl.items("nodes")]
    values = {"watch": {"namespaces": [harness.kubectl.namespace]}}
    namespaced = Installation(cluster.kubectl, api, images, values)
    try:
        remove_zones(cluster.kubectl)
        namespaced.install()
        with harness.scenario("apply without zones", graceful=True):
            harness.apply()
        yield
    finally:
        for node in nodes:
            label = f"{ZONE}={node['labels'][ZONE]}"
            cluster.kubectl("label", "node", node["name"], label, "--overwrite")
        installation.install()


def test_the_pods_start_on_different_nodes(harness):
    assert len(nodes_of(harness.pods())) == 3


def test_the_voters_are_apart_after_scaling_and_a_release(harness):
    with harness.scenario("scale 3 to 5, release, scale to 3", graceful=True):
        harness.scale(5)
        harness.wait_whole(DEADLINE_S)
        harness.apply(image=harness.images.app_next, replicas=5)
        harness.wait_whole(DEADLINE_S)
        harness.scale(3)
        wait_spread(harness)


@pytest.mark.parametrize("name", ["node1", "node2", "node3"])
def test_every_partition_answers_soon_after_a_node_is_killed(harness, kubectl, name):
    node = harness.cluster.nodes().node(name)
    with harness.scenario(f"power off of {name}, without zones", graceful=False):
        killed_ns = boottime_ns()
        node.kill()
        try:
            time.sleep(DEAD_S)  # part of the fault
            harness.wait_owned_without(name)
            ended_ns = boottime_ns()
        finally:
            node.start()
        harness.wait("the node", node.ready)
        wait_spread(harness)
    remove_zones(kubectl)  # a kubelet restores its label when it starts
    assert harness.notes.part(killed_ns, ended_ns).pause_ms <= PAUSE_S_MAX * 1000
    later = harness.notes.part(killed_ns + PAUSE_S_MAX * 10**9, ended_ns)
    assert not later.failed
    assert later.sent >= 2 * PARTITIONS


def test_a_voter_returns_to_a_node_after_its_maintenance(harness, kubectl):
    pod = f"{NAME}-1"
    node, uid = harness.node_of(pod), harness.uid(pod)
    with harness.scenario("the operator evicts one of two voters on a node", graceful=True):
        kubectl("cordon", node)
        try:
            harness.kubectl("delete", "pod", pod, "--wait=false")
            harness.wait_replaced(pod, uid)
            harness.wait("a report", lambda: "majorityOn" in harness.status()["spread"])
        finally:
            kubectl("uncordon", node)
        wait_spread(harness)
    assert "majorityOn" not in harness.status()["spread"]
