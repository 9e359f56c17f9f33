"""A released operator for some namespaces is upgraded, gets `watch.nodes`, and sees nodes drained.

The tests build on each other, in their order.
"""

import re
import time

import pytest

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT, outcomes, plain_pod, start_client
from tests.kube.scenarios.console import Pasted, section
from tests.kube.scenarios.counters import url_secret
from tests.kube.scenarios.fleet import CHART, images_of
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.objects import NAME, container
from tests.kube.scenarios.server_fleet import released_fleet
from tests.kube.testbed.api import condition
from tests.manual.pages import DOCS, fenced, written
from tools.render_manifests import NAMESPACE

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_200)]
APP = "tests.kube.app.releases"
OPERATOR = f"--as=system:serviceaccount:{NAMESPACE}:parti-operator"
HOLD = {"minReadySeconds": 15, "rollingUpdate": {"holdOnErrors": True}}
OUTAGE_S, DRAIN_S, SPREAD_S_MAX = 40, 90, 120


@pytest.fixture(scope="module")
def fleet(cluster, api, images, table, tmp_path_factory):
    given = (cluster, api, images, table, tmp_path_factory)
    with released_fleet(*given, watches_all=False) as found:
        yield found


def uids(harness):
    return {pod["metadata"]["uid"] for pod in harness.pods()}


def nodes_of(harness):
    return {pod["spec"].get("nodeName") for pod in harness.pods()} - {None}


def permissions(kubectl, *namespaces):
    """Return the resources and verbs that Kubernetes allows the operator in each namespace."""
    lists = (kubectl.within(each)("auth", "can-i", "--list", OPERATOR) for each in namespaces)
    return [{" ".join(line.split()) for line in text.splitlines()} for text in lists]


def release(harness, *arguments):
    pod = {"containers": [container("app", harness.images.app, APP, *arguments)]}
    harness.apply(template={"spec": pod}, **HOLD, **PATIENT)


def test_an_upgrade_needs_no_permission_and_keeps_a_hold(fleet, kubectl, database):
    installed, _, held = fleet
    url = url_secret()["stringData"]["url"]
    release(held, "one", url)
    held.wait_whole(DEADLINE_S)
    start_client(held.kubectl, plain_pod("load", held.images.app, APP, "send", "6", sends=True))
    release(held, "raising", url)
    held.wait("the hold", lambda: held.status().get("roll", {}).get("cause") == "Errors", 180)
    places = (held.kubectl.namespace, NAMESPACE, "kube-system")
    pods, allowed = uids(held), permissions(kubectl, *places)

    installed.helm("upgrade", "parti", CHART, "--reuse-values")
    held.wait("the new operator", lambda: condition(held.resource(), "UpToDate") == "False")
    assert permissions(kubectl, *places) == allowed
    before = outcomes(held.kubectl, "load")
    database.sql("ALTER ROLE shop NOLOGIN")
    try:
        time.sleep(OUTAGE_S)  # part of the fault
    finally:
        database.sql("ALTER ROLE shop LOGIN")
    meanwhile = outcomes(held.kubectl, "load") - before
    assert meanwhile["HandlerFailed"] > 0.9 * meanwhile.total() > 0, meanwhile
    assert (uids(held), held.status()["roll"]["cause"]) == (pods, "Errors")

    release(held, "one", url)
    held.wait("new sidecars", lambda: images_of(held) == {held.images.sidecar}, DEADLINE_S)
    held.kubectl("delete", "pod/load", f"particluster/{NAME}", deadline_s=DEADLINE_S)


def test_watch_nodes_replaces_no_pod_and_allows_only_nodes_and_volumes(fleet, kubectl):
    installed, harness, _ = fleet
    harness.apply(**PATIENT)
    harness.wait_whole(DEADLINE_S)
    pods, [before] = uids(harness), permissions(kubectl, "kube-system")
    with harness.scenario("watch.nodes is turned on", graceful=True):
        installed.helm("upgrade", "parti", CHART, "--reuse-values", "--set=watch.nodes=true")
        harness.wait("zones", lambda: all(row["zone"] for row in harness.status()["members"]))
    assert uids(harness) == pods
    [after] = permissions(kubectl, "kube-system")
    assert after - before == {"nodes [] [] [get list watch]", "persistentvolumes [] [] [get]"}
    assert not any("secrets" in line for line in after)
    for place in ("--all-namespaces", "--namespace=kube-system", "--namespace=default"):
        for verb in ("get", "list", "watch"):
            command = f"! kubectl auth can-i {verb} secrets {place} {OPERATOR}"
            assert paste(Pasted(command, ()), kubectl, CHART).strip() == "no", command


def test_the_voters_are_apart_soon_after_each_node_was_drained(fleet, kubectl, record_property):
    _, harness, _ = fleet
    flags = ("--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={DEADLINE_S:.0f}s")
    with harness.scenario(f"each node is drained for {DRAIN_S} s", graceful=True):
        for node in ("node1", "node2", "node3"):
            try:
                kubectl("drain", node, *flags, deadline_s=DEADLINE_S + 10)
                time.sleep(DRAIN_S)  # the maintenance
            finally:
                kubectl("uncordon", node)
        returned_s = time.monotonic()
        assert len(nodes_of(harness)) == 2
        harness.wait("a pod on each node", lambda: len(nodes_of(harness)) == 3, SPREAD_S_MAX)
        harness.wait_whole()
        seconds = time.monotonic() - returned_s
    record_property("seconds until the voters were apart", round(seconds))
    assert seconds < SPREAD_S_MAX
    assert [row["role"] for row in harness.status()["members"]] == ["voter"] * 3


def test_without_its_permission_the_operator_warns_and_works(fleet, kubectl):
    installed, harness, _ = fleet
    kubectl("delete", "clusterrolebinding", f"{NAMESPACE}-parti-operator")
    installed.operator.kubectl("rollout", "restart", "deployment/parti-operator")
    harness.wait("a warning", lambda: "watch.nodes" in str(harness.status().get("warnings")), 120)
    installed.operator.wait_ready()
    with harness.scenario("scale 3 to 4 without the permission", graceful=True):
        harness.scale(4)


def test_a_cluster_sleeps_and_wakes_as_the_manual_says(fleet):
    _, harness, _ = fleet
    page = section(written(DOCS / "run/maintenance.md"), "Scale to zero")
    sleep, wake = (re.sub(r"\borders\b", NAME, code) for _, code in fenced(page))
    before = harness.status()["clusterID"], {row["memberID"] for row in harness.status()["members"]}

    def follow(code):
        for line in code.splitlines():
            command = f"{line.removesuffix(' &&')} --namespace {harness.kubectl.namespace}"
            paste(Pasted(command, ()), harness.kubectl, CHART)

    follow(sleep)
    harness.wait("no pods", lambda: not harness.pods(), DEADLINE_S)
    follow(wake)
    harness.wait_whole(DEADLINE_S)
    status = harness.status()
    assert (status["clusterID"], {row["memberID"] for row in status["members"]}) == before
