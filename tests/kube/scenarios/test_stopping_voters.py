"""Two of three voters are deleted while no node takes new pods, as with reclaimed spot nodes."""

import time
from contextlib import ExitStack

import pytest

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]


def voters(harness):
    return {each["name"] for each in harness.status()["members"] if each["role"] == "voter"}


@pytest.fixture(scope="module", autouse=True)
def _five_pods(harness):
    with harness.scenario("five pods", graceful=True):
        harness.apply(replicas=5)


@pytest.mark.parametrize("apart_s", [0, 12])
def test_no_request_fails_when_two_voters_of_five_pods_are_deleted(harness, apart_s):
    kubectl, leader = harness.kubectl, harness.leader()
    going = {pod: harness.uid(pod) for pod in (min(voters(harness) - {leader}), leader)}
    title = f"two voters deleted {apart_s} s apart"
    with harness.scenario(title, graceful=True), ExitStack() as cordons:
        for node in kubectl.items("nodes"):
            kubectl("cordon", node["metadata"]["name"])
            cordons.callback(kubectl, "uncordon", node["metadata"]["name"])
        for pod, pause_s in zip(going, (apart_s, 0), strict=True):
            kubectl("delete", "pod", pod, "--wait=false")
            time.sleep(pause_s)  # part of the fault
        for pod, uid in going.items():
            harness.wait_replaced(pod, uid)
            assert harness.pod(pod)["status"]["phase"] == "Pending"
        harness.wait("the other three pods to vote", lambda: len(voters(harness) - set(going)) == 3)
