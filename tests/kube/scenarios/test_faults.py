"""Unplanned failures. Requests may fail with a truthful outcome; no partition has two owners."""

import re

import pytest

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import NAME, SIDECAR, WORKER
from tests.kube.testbed.layout import REPOSITORY

# A client of the Service that follows the manual: a short connect timeout, then a retry. It runs
# until the Service has sent it to the dead pod three times.
CLIENT = """
import http.client, sys
said = []
for _attempt in range(200):
    connection = http.client.HTTPConnection(sys.argv[1], 5103, timeout=float(sys.argv[2]))
    try:
        connection.connect()
    except OSError:
        said.append("retry")
        continue
    connection.sock.settimeout(10)
    connection.request("GET", "/healthz")
    said.append(connection.getresponse().status)
    if said.count("retry") >= 3 and said.count(200) >= 15:
        break
print(*said)
"""


@pytest.fixture(scope="module", autouse=True)
def _applied(harness: Harness) -> None:
    harness.apply()


@pytest.fixture(autouse=True)
def _whole(harness: Harness, _applied: None) -> None:
    """Wait until the cluster has recovered from the previous test."""
    harness.wait_whole()


@pytest.mark.parametrize("container", [SIDECAR, WORKER])
def test_a_killed_container_comes_back(harness: Harness, container: str) -> None:
    pod = harness.pod(f"{NAME}-1")
    restarts = harness.restarts(f"{NAME}-1", container)
    with harness.scenario(f"kill -9 of the {container} container", graceful=False):
        harness.kill_container(pod, container)
        harness.wait("its restart", lambda: harness.restarts(f"{NAME}-1", container) > restarts)


def test_the_successor_of_a_force_deleted_pod_waits_for_its_exit(harness: Harness) -> None:
    name = f"{NAME}-2"
    with harness.scenario("delete a pod by force", graceful=False):
        before = harness.uid(name)
        harness.kubectl("delete", "pod", name, "--force", "--grace-period=0")
        harness.wait_replaced(name, before)


def advised_connect_timeout_s() -> str:
    manual = "".join(page.read_text("utf-8") for page in (REPOSITORY / "docs").rglob("*.md"))
    advice = re.search(r"connect timeout of about ([\d.]+) s", manual)
    assert advice, "no page tells clients how to get past a dead pod"
    return advice[1]


def test_partitions_leave_a_node_without_power_and_it_rejoins(harness: Harness) -> None:
    node = harness.cluster.nodes().node(harness.node_of(harness.leader()))
    other = next(pod for pod in harness.pods() if pod["spec"]["nodeName"] != node.name)
    service = harness.child("api/v1", "services", NAME)["spec"]["clusterIP"]
    ask = ("python", "-c", CLIENT, service, advised_connect_timeout_s())
    with harness.scenario("power off of the leader's node", graceful=False):
        node.kill()
        try:
            output = harness.kubectl.exec(other["metadata"]["name"], *ask, container=WORKER)
            assert set(output.split()) == {"200", "retry"}, "it meets the dead pod, and none fails"
            assert output.split()[-1] == "200"
            harness.wait_owned_without(node.name)
        finally:
            node.start()
        harness.wait("the node", node.ready)


def test_the_pods_of_a_thawed_node_do_not_serve_what_others_own(harness: Harness) -> None:
    node = harness.cluster.nodes().node(harness.node_of(harness.leader()))
    title = "leader's node frozen until others own all, thawed"
    with harness.scenario(title, graceful=False), harness.frozen(node):
        harness.wait_owned_without(node.name)


def test_a_node_that_is_cut_off_stops_serving_and_comes_back(harness: Harness) -> None:
    node = harness.cluster.nodes().node(harness.node_of(harness.leader()))
    with harness.scenario("leader's node cut off until others own all, healed", graceful=False):
        node.cut()
        try:
            harness.wait_owned_without(node.name)
        finally:
            node.heal()


def test_everything_comes_back_after_a_power_cut(harness: Harness) -> None:
    testbed = harness.cluster.nodes()
    before = harness.processes()
    with harness.scenario("power cut of the whole cluster", graceful=False):
        testbed.power_cut()
        testbed.up()
        # The API server shows the old state until the kubelets report.
        harness.wait("all containers to restart", lambda: not before & harness.processes())
