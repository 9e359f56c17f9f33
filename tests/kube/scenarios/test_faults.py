"""Unplanned failures. Requests may fail with a truthful outcome; no partition has two owners."""

from __future__ import annotations

import re

import pytest

from tests.kube.scenarios.objects import NAME, SIDECAR, WORKER
from tests.kube.scenarios.world import World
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
def _applied(world: World) -> None:
    world.apply()


@pytest.fixture(autouse=True)
def _whole(world: World, _applied: None) -> None:
    """Wait until the cluster has recovered from the previous test."""
    world.wait_whole()


@pytest.mark.parametrize("container", [SIDECAR, WORKER])
def test_a_killed_container_comes_back(world: World, container: str) -> None:
    pod = world.pod(f"{NAME}-1")
    restarts = world.restarts(f"{NAME}-1", container)
    with world.scenario(f"kill -9 of the {container} container", graceful=False):
        world.kill_container(pod, container)
        world.wait("its restart", lambda: world.restarts(f"{NAME}-1", container) > restarts)


def test_the_successor_of_a_force_deleted_pod_waits_for_its_exit(world: World) -> None:
    name = f"{NAME}-2"
    with world.scenario("delete a pod by force", graceful=False):
        before = world.uid(name)
        world.kubectl("delete", "pod", name, "--force", "--grace-period=0")
        world.wait_replaced(name, before)


def advised_connect_timeout_s() -> str:
    manual = "".join(page.read_text("utf-8") for page in (REPOSITORY / "docs").glob("*.md"))
    advice = re.search(r"connect timeout of about ([\d.]+) s", manual)
    assert advice, "no page tells clients how to get past a dead pod"
    return advice[1]


def test_partitions_leave_a_node_without_power_and_it_rejoins(world: World) -> None:
    node = world.cluster.nodes().node(world.node_of(world.leader()))
    other = next(pod for pod in world.pods() if pod["spec"]["nodeName"] != node.name)
    service = world.child("api/v1", "services", NAME)["spec"]["clusterIP"]
    ask = ("python", "-c", CLIENT, service, advised_connect_timeout_s())
    with world.scenario("power off of the leader's node", graceful=False):
        node.kill()
        try:
            output = world.kubectl.exec(other["metadata"]["name"], *ask, container=WORKER)
            assert set(output.split()) == {"200", "retry"}, "it meets the dead pod, and none fails"
            assert output.split()[-1] == "200"
            world.wait_owned_without(node.name)
        finally:
            node.start()
        world.wait("the node", node.ready)


def test_the_pods_of_a_thawed_node_do_not_serve_what_others_own(world: World) -> None:
    node = world.cluster.nodes().node(world.node_of(world.leader()))
    title = "leader's node frozen until others own all, thawed"
    with world.scenario(title, graceful=False), world.frozen(node):
        world.wait_owned_without(node.name)


def test_a_node_that_is_cut_off_stops_serving_and_comes_back(world: World) -> None:
    node = world.cluster.nodes().node(world.node_of(world.leader()))
    with world.scenario("leader's node cut off until others own all, healed", graceful=False):
        node.cut()
        try:
            world.wait_owned_without(node.name)
        finally:
            node.heal()


def test_everything_comes_back_after_a_power_cut(world: World) -> None:
    testbed = world.cluster.nodes()
    before = world.processes()
    with world.scenario("power cut of the whole cluster", graceful=False):
        testbed.power_cut()
        testbed.up()
        # The API server shows the old state until the kubelets report.
        world.wait("all containers to restart", lambda: not before & world.processes())
