"""Evictions and failing probes of a server behind the gateway, under load through its Service."""

import shutil
from contextlib import ExitStack

import pytest

from tests.kube.scenarios.budgets import budget
from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.objects import NAME, container
from tests.kube.testbed.api import condition
from tests.support.repetitions import FULL_COUNTS

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
PORT = 8080
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
EVICTIONS = 20 if FULL_COUNTS else len(PODS)
# Stands in for runc. Only processes in running containers are late, which a stop consists of.
LATE_RUNC = """#!/bin/sh
case " $* " in *" exec "*) echo >>{folder}/delayed; sleep 10 ;; esac
exec {folder}/runc "$@"
"""


def probe(path):
    return {"httpGet": {"path": path, "port": PORT}, "periodSeconds": 2, "timeoutSeconds": 10}


@pytest.fixture(scope="module", autouse=True)
def _serving(harness):
    server = container("server", harness.images.app, "tests.kube.app.cart_server")
    server["readinessProbe"] = probe("/ready")
    server["livenessProbe"] = {**probe("/alive"), "initialDelaySeconds": 20}
    harness.apply(
        template={"spec": {"containers": [server]}},
        gateway={"port": PORT, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]},
        **PATIENT,
    )
    harness.wait_whole(DEADLINE_S)
    url = f"http://{harness.kubectl.json('service', NAME)['spec']['clusterIP']}"
    shopper = plain_pod("shopper", harness.images.app, "tests.kube.app.shopper", url)
    start_client(harness.kubectl, shopper)


@pytest.fixture
def delayed(cluster, tmp_path):
    """Delay every `runc exec` on the nodes; yield a file that gets a line for each."""
    testbed, runc, late = cluster.nodes(), shutil.which("runc"), tmp_path / "late-runc"
    shutil.copy(runc, tmp_path / "runc")
    late.write_text(LATE_RUNC.format(folder=tmp_path))
    late.chmod(0o755)
    with ExitStack() as stack:
        for node in cluster.kubectl.items("nodes"):
            name = node["metadata"]["name"]
            testbed.exec(name, "mount", "--bind", str(late), runc)  # in its own mount namespace
            stack.callback(testbed.exec, name, "umount", "--lazy", runc)
        yield tmp_path / "delayed"


def switch_probe(harness, pod, path):
    signal = {"/ready": "SIGUSR1", "/alive": "SIGUSR2"}[path]
    harness.kill_container(harness.pod(pod), "server", signal)


def owned(harness, pod):
    return next(row["partitions"] for row in harness.status()["members"] if row["name"] == pod)


def test_a_restarted_server_hands_over_first_and_gets_its_share_again(harness):
    uid = harness.uid(PODS[0])
    switch_probe(harness, PODS[0], "/alive")
    harness.wait("the restart", lambda: harness.restarts(PODS[0], "server"), DEADLINE_S)
    harness.wait_whole(DEADLINE_S)
    assert (harness.uid(PODS[0]), harness.restarts(PODS[0], "parti-sidecar")) == (uid, 0)
    assert_all_succeed(harness.kubectl, "shopper")


def test_a_pod_whose_readiness_probe_fails_gives_up_its_keys(harness):
    switch_probe(harness, PODS[1], "/ready")
    harness.wait("the handover", lambda: not owned(harness, PODS[1]), DEADLINE_S)
    switch_probe(harness, PODS[1], "/ready")
    harness.wait_whole(DEADLINE_S)
    assert_all_succeed(harness.kubectl, "shopper")


@pytest.mark.timeout(EVICTIONS * 120)
def test_evictions_fail_no_request_although_processes_start_late(harness, delayed, record_property):
    for number in range(EVICTIONS):
        pod = PODS[number % len(PODS)]
        before = harness.uid(pod)
        harness.wait("the budget", lambda: budget(harness)["disruptionsAllowed"], DEADLINE_S)
        assert owned(harness, pod)
        harness.evict(pod)
        harness.wait_replaced(pod, before)
        harness.wait_whole(DEADLINE_S)
    assert len(delayed.read_text()) >= EVICTIONS, "the sidecar's hook was not delayed"
    record_property("requests", assert_all_succeed(harness.kubectl, "shopper"))


def test_evictions_cannot_remove_the_quorum_while_the_application_is_unready(harness):
    for pod in PODS:
        switch_probe(harness, pod, "/ready")
    harness.wait("no ready pod", lambda: not budget(harness)["currentHealthy"], DEADLINE_S)
    for pod in PODS:
        assert "disruption budget" in harness.eviction_refused(pod)
    assert condition(harness.resource(), "QuorumHealthy") == "True"

    # The operator can still roll out the revision that corrects the application.
    harness.change(template={"metadata": {"annotations": {"example.com/fix": "1"}}})
    harness.wait_whole(2 * DEADLINE_S)
