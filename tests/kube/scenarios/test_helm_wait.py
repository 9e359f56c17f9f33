"""Helm 4 waits for releases and takes a bad one back, and a full quota blocks none, under load."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from tests.charts.argocd_health import health
from tests.kube.scenarios.budgets import budget
from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.console import Pasted
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.objects import NAME, parti_cluster
from tests.kube.scenarios.release_template import PORT, template
from tests.kube.testbed.api import condition
from tests.parti_operator.kstatus import verdict

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1200)]
GATEWAY = {"port": PORT, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]}
HEALTH = {"Current": "Healthy", "InProgress": "Progressing", "Failed": "Degraded"}
CRASHING, SLOW, NEEDS_SECRET = "crashing", "slow", "needs-secret"
# Only one pod starts slowly, which saves five minutes.
SLOW_START = """\
import os, runpy, time
time.sleep(150 if os.environ["PARTI_POD_NAME"].endswith("-2") else 0)
runpy.run_module("tests.kube.app.cart_server", run_name="__main__")
"""


def release(harness, version):
    pod = template(harness, "tests.kube.app.missing") if version == CRASHING else template(harness)
    [server] = pod["spec"]["containers"]
    if version == SLOW:
        server |= {"command": ["python", "-c", SLOW_START], "args": []}
        server["startupProbe"] = {**server["readinessProbe"], "failureThreshold": 150}
    if version == NEEDS_SECRET:
        server["envFrom"] = [{"secretRef": {"name": "late"}}]
    return {**pod, "metadata": {"labels": {"version": version}}}


def ready_versions(harness):
    ready = (pod for pod in harness.pods() if condition(pod, "Ready") == "True")
    return [pod["metadata"]["labels"]["version"] for pod in ready]


def assert_argo_agrees(resource):
    said = health(resource["metadata"]["generation"], status=resource["status"])
    assert said.split()[0] == HEALTH[verdict(resource)], said


@pytest.fixture
def helm(harness, tmp_path):
    """Run Helm on a chart with a version of the cluster, and compare Argo CD's check meanwhile."""
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")

    def run(command, version, meanwhile=lambda _resource: None):
        spec = {"template": release(harness, version), "gateway": GATEWAY, **PATIENT}
        (tmp_path / "templates" / "a.yaml").write_text(yaml.safe_dump(parti_cluster("", spec)))
        line = f"{command} shop . --wait --timeout 10m -n {harness.kubectl.namespace}"
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(paste, Pasted(line, ()), harness.kubectl, tmp_path, 2 * DEADLINE_S)

            def has_ended():
                if found := harness.child("apis/parti.dev/v1alpha1", "particlusters", NAME):
                    assert_argo_agrees(found)
                    meanwhile(found)
                return done.done()

            harness.wait("Helm", has_ended, 2 * DEADLINE_S)
        return done.result()

    return run


def test_install_returns_when_the_cluster_serves(harness, helm):
    helm("helm install", "one")
    assert (ready_versions(harness), harness.status()["partitions"]["unowned"]) == (["one"] * 3, 0)
    url = f"http://{harness.kubectl.json('service', NAME)['spec']['clusterIP']}"
    start_client(
        harness.kubectl, plain_pod("shopper", harness.images.app, "tests.kube.app.shopper", url)
    )
    assert_all_succeed(harness.kubectl, "shopper")


def test_upgrade_returns_when_the_roll_has_ended(harness, helm):
    helm("helm upgrade", "two")
    assert (ready_versions(harness), harness.status().get("roll")) == (["two"] * 3, None)


def test_a_crashing_release_is_taken_back_without_a_failed_request(harness, helm, record_property):
    before, began_s = {pod["metadata"]["uid"] for pod in harness.pods()}, time.monotonic()
    seen_s = {}  # when each generation was first seen

    def note(resource):
        seen_s.setdefault(resource["metadata"]["generation"], time.monotonic())

    assert "has been rolled back" in helm("! helm upgrade --rollback-on-failure", CRASHING, note)
    released_s, taken_back_s = list(seen_s.values())[-2:]
    record_property("seconds until the rollback", round(taken_back_s - released_s))
    assert taken_back_s - released_s < 30
    record_property("seconds", round(time.monotonic() - began_s))
    assert ready_versions(harness) == ["two"] * 3
    assert len(before - {pod["metadata"]["uid"] for pod in harness.pods()}) == 1
    record_property("requests", assert_all_succeed(harness.kubectl, "shopper"))


def test_a_secret_that_arrives_late_is_waited_for(harness, helm):
    missed_s = []  # when the status said that the Secret is missing

    def supply_late(resource):
        if "CreateContainerConfigError" in str(resource["status"]):
            missed_s.append(time.monotonic())
        is_due = missed_s and time.monotonic() - missed_s[0] >= 30
        if is_due and not harness.child("api/v1", "secrets", "late"):
            harness.kubectl("create", "secret", "generic", "late")

    helm("helm upgrade --rollback-on-failure", NEEDS_SECRET, supply_late)
    assert ready_versions(harness) == [NEEDS_SECRET] * 3
    assert_all_succeed(harness.kubectl, "shopper")


def test_a_slow_start_within_its_probe_is_waited_for(harness, helm):
    helm("helm upgrade --rollback-on-failure", SLOW)
    assert ready_versions(harness) == [SLOW] * 3
    assert_all_succeed(harness.kubectl, "shopper")


def test_an_undo_of_the_stateful_set_gets_a_warning(harness):
    before = harness.processes()
    harness.kubectl("rollout", "undo", f"statefulset/{NAME}")
    selector = "--field-selector=reason=ChildRepaired,type=Warning"
    harness.wait("the warning", lambda: harness.kubectl.items("events", selector))
    harness.wait_whole(DEADLINE_S)
    assert harness.processes() == before


def test_beyond_a_quota_a_good_release_reaches_all_pods_and_a_bad_one_costs_one(harness):
    harness.kubectl("create", "quota", "pods", "--hard=pods=4")  # one is the client
    harness.wait("the quota", lambda: harness.kubectl.json("quota", "pods")["status"].get("used"))
    harness.scale(4)
    harness.wait("the refusal", lambda: "exceeded quota" in str(harness.status()), DEADLINE_S)
    # Any change of a pod makes the budget count the refused one too.
    harness.kubectl("annotate", "pod", f"{NAME}-0", "changed=yes")
    harness.wait("the used-up budget", lambda: budget(harness)["expectedPods"] == 4)

    def is_rolled_out():
        return ready_versions(harness) == ["three"] * 3 and "roll" not in harness.status()

    harness.change(template=release(harness, "three"))
    harness.wait("the good release", is_rolled_out, 2 * DEADLINE_S)
    harness.change(template=release(harness, CRASHING))
    harness.wait("the stop", lambda: verdict(harness.resource()) == "Failed", DEADLINE_S)
    assert_argo_agrees(harness.resource())
    assert_all_succeed(harness.kubectl, "shopper")
    assert ready_versions(harness) == ["three"] * 2
    harness.change(template=release(harness, "three"))
    harness.wait("the revert", is_rolled_out, DEADLINE_S)
    harness.scale(3)
    harness.kubectl("delete", "quota", "pods")
    harness.wait_whole(DEADLINE_S)
    assert_all_succeed(harness.kubectl, "shopper")


def test_the_cluster_scales_beside_a_refused_template(harness):
    before, refused = harness.processes(), release(harness, "refused")
    resources = {"requests": {"memory": "777Mi"}, "limits": {"memory": "256Mi"}}
    refused["spec"]["containers"][0]["resources"] = resources
    harness.change(template=refused, replicas=4)
    harness.wait("a fourth pod", lambda: ready_versions(harness) == ["three"] * 4, DEADLINE_S)
    assert (verdict(harness.resource()), "777Mi" in str(harness.status())) == ("Failed", True)
    harness.change(template=release(harness, "three"))
    harness.wait_whole(DEADLINE_S)
    assert before < harness.processes()
