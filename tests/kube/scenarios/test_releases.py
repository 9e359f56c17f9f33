"""Releases of five busy pods by Helm: the load stays even, and only a bad one is held."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import yaml

from tests.kube.app.releases import HANDLER_S, HANDLERS
from tests.kube.scenarios.clients import DEADLINE_S, PATIENT, outcomes, plain_pod, start_client
from tests.kube.scenarios.counters import url_secret
from tests.kube.scenarios.objects import NAME, PARTITIONS, container, parti_cluster
from tests.kube.testbed import programs

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
APP, PODS = "tests.kube.app.releases", 5
DATABASE = url_secret()["stringData"]["url"]
HOLD = {
    "minReadySeconds": 5,
    "timeouts": {"failure": "45s"},
}


@pytest.fixture
def release(harness, tmp_path):
    """Release the worker with these arguments, and return what Helm and the status showed."""
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    command = [programs.programs_folder() / "helm", "upgrade", "--install", "shop", tmp_path]
    command += ["--kubeconfig", harness.kubectl.kubeconfig, "-n", harness.kubectl.namespace]
    command += ["--rollback-on-failure", "--wait", "--timeout=8m"]

    def run(*arguments, **spec):
        pod = {"containers": [container("app", harness.images.app, APP, *arguments)]}
        cluster = parti_cluster(
            "", {"replicas": PODS, "template": {"spec": pod}, **PATIENT, **spec}
        )
        (tmp_path / "templates" / "a.yaml").write_text(yaml.safe_dump(cluster))
        seen, before = SimpleNamespace(peak=0, holds=set()), uids(harness)
        with ThreadPoolExecutor(1) as pool:
            helm = pool.submit(subprocess.run, command, capture_output=True, text=True, check=False)

            def has_ended():
                found = harness.child("apis/parti.dev/v1alpha1", "particlusters", NAME) or {}
                status = found.get("status", {})
                seen.peak = max([seen.peak, *(m["partitions"] for m in status.get("members", ()))])
                if status.get("roll", {}).get("cause") == "Errors":
                    seen.holds.add(status["roll"]["reason"])
                return helm.done()

            harness.wait("Helm", has_ended, 2 * DEADLINE_S)
        seen.error = helm.result().stderr if helm.result().returncode else ""
        seen.replaced = len(before - uids(harness))
        return seen

    return run


def uids(harness):
    return {pod["metadata"]["uid"] for pod in harness.pods()}


def start_load(harness, how, per_s):
    harness.wait_whole(DEADLINE_S)
    harness.kubectl("delete", "pod", "load", "--ignore-not-found")
    start_client(
        harness.kubectl, plain_pod("load", harness.images.app, APP, how, str(per_s), sends=True)
    )


def assert_completes_despite_errors(harness, release, *arguments):
    before = outcomes(harness.kubectl, "load")
    seen = release(*arguments, **HOLD)
    assert (seen.error, seen.replaced) == ("", PODS)
    assert (outcomes(harness.kubectl, "load") - before)["HandlerFailed"] > 10
    return seen


def test_pods_that_are_70_percent_busy_fail_no_request(harness, release, record_property):
    assert not release("one").error
    start_load(harness, "send", 0.7 * PODS * HANDLERS / HANDLER_S)
    seen, counted = release("two"), outcomes(harness.kubectl, "load")
    record_property("requests", dict(counted))
    record_property("most partitions of a pod", seen.peak)
    assert (seen.error, seen.replaced, set(counted)) == ("", PODS, {"ok"}), (seen, counted)
    assert not seen.holds
    assert seen.peak <= 1.1 * PARTITIONS / (PODS - 1) + 1


def test_a_release_that_only_raises_gets_one_pod_and_helm_takes_it_back(harness, release):
    assert not release("two", **HOLD).error
    start_load(harness, "send", 20)
    seen = release("raising", **HOLD)
    assert ("has been rolled back" in seen.error, seen.replaced) == (True, 1), seen
    assert any(f"{NAME}-" in reason and "keys" in reason for reason in seen.holds), seen
    assert "key-" not in str(seen.holds)


def test_a_release_completes_with_a_poison_key(harness, release):
    assert_completes_despite_errors(harness, release, "poisoned")


def test_a_release_completes_during_an_outage_of_the_database(harness, release, database):
    start_load(harness, "send", 10)
    assert not release("three", DATABASE).error
    database.sql("ALTER ROLE shop NOLOGIN")
    try:
        assert not assert_completes_despite_errors(harness, release, "four", DATABASE).holds
    finally:
        database.sql("ALTER ROLE shop LOGIN")


@pytest.mark.usefixtures("database")
def test_a_release_that_raises_an_entitys_version_completes(harness, release):
    harness.kubectl("delete", "pod", "load", "--ignore-not-found")
    assert not release("entities-1", DATABASE).error
    start_load(harness, "call", 10)
    assert_completes_despite_errors(harness, release, "entities-2", DATABASE)
