"""A bad release, a refused volume size, and a reader of pods, under load through the Service."""

import json
import time

import pytest

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    outcomes,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.objects import NAME, PARTITIONS
from tests.kube.scenarios.release_template import PORT, template
from tests.kube.testbed.api import condition

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
OUTAGE_S = 90.0
GET = """\
import sys, urllib.request
print(urllib.request.urlopen(sys.argv[1], timeout=40).read().decode())
"""


@pytest.fixture(scope="module", autouse=True)
def _serving(harness):
    gateway = {"port": PORT, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]}
    harness.apply(template=template(harness), gateway=gateway, **PATIENT)
    harness.wait_whole(DEADLINE_S)
    url = f"http://{harness.kubectl.json('service', NAME)['spec']['clusterIP']}"
    shopper = plain_pod("shopper", harness.images.app, "tests.kube.app.shopper", url)
    start_client(harness.kubectl, shopper)


def degraded(harness):
    [row] = (row for row in harness.status()["conditions"] if row["type"] == "Degraded")
    return row


def shares(harness):
    return {row["name"]: row["partitions"] for row in harness.status()["members"]}


def test_a_pod_cannot_begin_a_handover_with_what_the_role_view_reads(harness):
    kubectl = harness.kubectl
    kubectl("create", "rolebinding", "reader", "--clusterrole=view", "--user=reader")
    before = shares(harness)
    for pod in kubectl.items("pods", f"--selector=parti.dev/cluster={NAME}", "--as=reader"):
        hook = pod["spec"]["containers"][0]["lifecycle"]["preStop"]["httpGet"]
        assert "begin=" in hook["path"]
        url = f"http://{pod['status']['podIP']}:{hook['port']}{hook['path']}"
        answer = kubectl.exec("shopper", "python", "-c", GET, url)
        assert json.loads(answer) == {"drain": "not begun"}
    assert shares(harness) == before
    assert_all_succeed(kubectl, "shopper")


def test_a_refused_size_can_be_reverted(harness):
    limits = [{"type": "PersistentVolumeClaim", "max": {"storage": "2Gi"}}]
    kind = {"apiVersion": "v1", "kind": "LimitRange"}
    harness.kubectl.apply({**kind, "metadata": {"name": "disks"}, "spec": {"limits": limits}})
    harness.change(storage={"size": "100Gi"})
    harness.wait("the refusal", lambda: "GrowClaim" in degraded(harness)["message"], DEADLINE_S)
    assert harness.status()["storageSize"] == "1Gi"
    harness.change(storage={"size": "1Gi"})
    harness.wait_whole(DEADLINE_S)
    assert degraded(harness)["status"] == "False"


def test_a_bad_release_costs_one_pod_whatever_happens_to_the_others(harness, record_property):
    harness.change(template=template(harness, "tests.kube.app.missing"))
    harness.wait("the stop", lambda: "stopped" in harness.status().get("roll", {}), DEADLINE_S)
    roll = harness.status()["roll"]
    bad = roll["stopped"]["pod"]
    assert all(text in degraded(harness)["message"] for text in (roll["revision"], bad, "exited"))
    assert_all_succeed(harness.kubectl, "shopper")

    def while_one_is_bad(what, is_reached):
        def checked():
            labels = {pod["metadata"]["name"]: pod["metadata"]["labels"] for pod in harness.pods()}
            revisions = {name: each["controller-revision-hash"] for name, each in labels.items()}
            assert [name for name, each in revisions.items() if each == roll["revision"]] == [bad]
            return is_reached()

        harness.wait(what, checked, DEADLINE_S)

    def switch_readiness(pod):
        harness.kill_container(harness.pod(pod), "server", "SIGUSR1")

    kept, deleted = (name for name in shares(harness) if name != bad)
    uids = {name: harness.uid(name) for name in (kept, deleted)}
    for name in uids:
        switch_readiness(name)
    while_one_is_bad("the outage", lambda: harness.status()["ready"] == "0/3")
    end_s = time.monotonic() + OUTAGE_S
    while_one_is_bad("the end of the outage", lambda: time.monotonic() >= end_s)
    assert {name: harness.uid(name) for name in uids} == uids
    harness.kubectl("delete", "pod", deleted, "--wait=false")
    harness.scale(4)
    switch_readiness(kept)

    def is_shared():
        owned = [count for name, count in shares(harness).items() if name != bad]
        is_even = (len(owned), sum(owned)) == (3, PARTITIONS) and max(owned) - min(owned) <= 1
        return is_even and harness.status()["ready"] == "3/4"

    while_one_is_bad("even shares", is_shared)
    assert harness.uid(deleted) != uids[deleted]
    served = outcomes(harness.kubectl, "shopper")["ok"]
    while_one_is_bad("requests", lambda: outcomes(harness.kubectl, "shopper")["ok"] > served + 100)

    before, good = outcomes(harness.kubectl, "shopper"), harness.uid(kept)
    harness.change(template=template(harness))
    harness.wait_whole(DEADLINE_S)
    during = outcomes(harness.kubectl, "shopper") - before
    assert set(during) == {"ok"}, during
    assert (harness.uid(kept), condition(harness.resource(), "Degraded")) == (good, "False")
    record_property("requests during the revert", during["ok"])
