"""Kubernetes' autoscaler follows the manual's recipes, and a roll returns each partition."""

import json
import statistics
import time
from dataclasses import replace

import pytest
import yaml

from parti_common.kube.quantities import amount
from tests.kube.app import computing_app, metrics_adapter
from tests.kube.app.busy_worker import EVEN_LOAD, HOT_PARTITION
from tests.kube.scenarios.clients import PATIENT, outcomes, plain_pod, roll, start_client
from tests.kube.scenarios.console import commands, difference, section
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.metrics_api import serving_metrics
from tests.kube.scenarios.objects import NAME, SIDECAR, WORKER, container
from tests.manual.pages import DOCS, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1500)]
PAGE = (DOCS / "run/autoscaling.md").read_text(encoding="utf-8")
ON_CPU, _, ON_HANDLERS, _ = blocks(DOCS / "run/autoscaling.md", "yaml")
CALLER = "caller"
SHED = {computing_app.TOO_LATE, "NotExecuted DEADLINE_EXCEEDED"}  # by the handler, and by parti
GROWTH_S = 400.0
PARTITIONS = 128
DEADLINE_S = 600.0
SAMPLE_EVERY_S = 3.0
SAMPLES = 10
# Longer than the recipe's period between two steps, and than three of the autoscaler's decisions.
STEADY_S = 90.0
# With its tolerance of 10 %, the autoscaler leaves 8 pods and keeps 9 for a need of 8.8 to 9.9.
PODS_NEEDED = 9.3
GROUP, VERSION = metrics_adapter.VERSION.split("/")


def apply(harness, replicas, placement):
    worker = container(WORKER, harness.images.app, "tests.kube.app.busy_worker", str(PARTITIONS))
    harness.apply(
        replicas=replicas,
        partitions=PARTITIONS,
        placement=placement,
        template={"spec": {"containers": [worker]}},
        **PATIENT,
    )


@pytest.fixture
def adapter(harness, tmp_path):
    with serving_metrics(harness, metrics_adapter.VERSION, tmp_path):
        yield


def mean_loads(harness):
    """Return each pod's load as the autoscaler reads it, averaged over half a minute."""
    path = f"/apis/{GROUP}/{VERSION}/namespaces/{harness.kubectl.namespace}/pods/*/parti_load"
    samples = {}
    for _ in range(SAMPLES):
        time.sleep(SAMPLE_EVERY_S)
        for row in json.loads(harness.kubectl("get", "--raw", path))["items"]:
            samples.setdefault(row["describedObject"]["name"], []).append(amount(row["value"]))
    return {pod: float(statistics.mean(values)) for pod, values in samples.items()}


def table(harness):
    command = ("parti", "partitions", "--output=json")
    return json.loads(harness.kubectl.exec(f"{NAME}-0", *command, container=SIDECAR))["partitions"]


def autoscaler(target):
    """Return the manual's autoscaler for running handlers, with a measured target."""
    made = yaml.safe_load(ON_CPU)
    made["spec"] |= yaml.safe_load(ON_HANDLERS)["spec"]
    made["spec"]["metrics"][0]["pods"]["target"]["averageValue"] = f"{round(target * 1000)}m"
    return made


@pytest.fixture
def computing(second_harness, tmp_path):
    """Three pods that compute, of a manifest without `replicas`, and a caller at a low rate."""
    harness = second_harness
    with serving_metrics(harness, metrics_adapter.CPU_VERSION, tmp_path):
        try:
            release(harness, harness.images.app)
            harness.wait_whole(DEADLINE_S)
            caller = plain_pod(
                CALLER, harness.images.app, computing_app.__name__, "call", sends=True
            )
            start_client(harness.kubectl, caller)
            yield harness
        finally:
            harness.kubectl("delete", "pod", CALLER, "--ignore-not-found", "--wait=false")
            harness.kubectl("delete", "particluster", NAME, "--ignore-not-found", "--wait=false")


def release(harness, image):
    """Apply the whole manifest. The limit overloads three pods without using the whole machine."""
    app = container("app", image, computing_app.__name__, "serve")
    app["resources"] = {"requests": {"cpu": "150m"}, "limits": {"cpu": "150m"}}
    spec = {"partitions": computing_app.PARTITIONS, "template": {"spec": {"containers": [app]}}}
    kind = {"apiVersion": "parti.dev/v1alpha1", "kind": "PartiCluster"}
    harness.kubectl.apply({**kind, "metadata": {"name": NAME}, "spec": spec | PATIENT})


def cpu_of_apps(harness):
    """Return the cores that each pod's application uses, as the autoscaler reads them."""
    path = f"/apis/{metrics_adapter.CPU_VERSION}/namespaces/{harness.kubectl.namespace}/pods"
    return {
        pod["metadata"]["name"]: float(amount(each["usage"]["cpu"]))
        for pod in json.loads(harness.kubectl("get", "--raw", path))["items"]
        for each in pod["containers"]
        if each["name"] == "app"
    }


def test_the_recipe_on_the_cpu_follows_the_load_through_a_release(
    computing, tmp_path, record_property
):
    """Run it on an otherwise idle machine: pods that are starved of CPU report too little load."""
    harness, kubectl, begun_s = computing, computing.kubectl, time.monotonic()

    def note(what):
        figures = (harness.status()["ready"], cpu_of_apps(harness), outcomes(kubectl, CALLER))
        text = f"after {time.monotonic() - begun_s:.0f} s: {figures}"
        record_property(what, text)
        print(what, text)  # noqa: T201 - shown if the test fails

    def size():
        return harness.resource()["spec"]["replicas"]

    def has_size(is_right):
        time.sleep(SAMPLE_EVERY_S)
        print(size(), cpu_of_apps(harness))  # noqa: T201 - shown if the test fails
        return is_right(size())

    def shares_are_even():
        time.sleep(SAMPLE_EVERY_S)
        used = list(cpu_of_apps(harness).values())
        return len(used) == size() and min(used) >= 0.8 * statistics.mean(used)

    (tmp_path / "autoscaler.yaml").write_text(ON_CPU)
    for pasted in commands(section(PAGE, "Scale on the CPU")):
        scoped = replace(pasted, command=f"{pasted.command} --namespace={kubectl.namespace}")
        assert not difference(pasted, paste(scoped, kubectl, tmp_path, DEADLINE_S))
    assert size() == 3
    note("quiet")

    harness.kill_container(harness.pod(CALLER), CALLER, computing_app.BUSY.name)
    harness.wait("five pods", lambda: has_size(lambda pods: pods >= 5), GROWTH_S)
    note("overloaded")
    harness.wait_whole(DEADLINE_S)
    harness.wait("each pod's share", shares_are_even, GROWTH_S)
    note("grown")
    before = outcomes(kubectl, CALLER)
    assert set(before) <= {"ok", *SHED}, before

    grown, generation = size(), harness.resource()["metadata"]["generation"]
    release(harness, harness.images.app_next)
    harness.wait_whole(DEADLINE_S)
    harness.wait("each pod's share", shares_are_even, GROWTH_S)
    note("released")
    images = [pod["spec"]["containers"][0]["image"] for pod in harness.pods()]
    assert images == [harness.images.app_next] * grown
    assert harness.resource()["metadata"]["generation"] == generation + 1, "it was scaled"

    harness.kill_container(harness.pod(CALLER), CALLER, computing_app.QUIET.name)
    sooner = {"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 15}}}}
    kubectl("patch", "hpa", NAME, f"--patch={json.dumps(sooner)}")  # instead of five minutes
    harness.wait("three pods", lambda: has_size(lambda pods: pods == 3), GROWTH_S)
    harness.wait_whole(DEADLINE_S)
    note("shrunk")
    assert set(outcomes(kubectl, CALLER) - before) == {"ok"}


@pytest.mark.usefixtures("adapter")
def test_an_autoscaler_adds_a_ninth_pod_that_gets_its_share(harness, record_property):
    apply(harness, 8, {"loadAware": True, "loadBy": "time"})
    harness.wait("8 pods", lambda: harness.status().get("ready") == "8/8", DEADLINE_S)
    loads = {}

    def measured(holds):
        loads.update(mean_loads(harness))
        print(loads)  # noqa: T201 - shown if the test fails
        return holds()

    total = EVEN_LOAD + 1
    harness.wait("the load", lambda: measured(lambda: sum(loads.values()) > 0.9 * total), 400)
    harness.kubectl.apply(autoscaler(sum(mean_loads(harness).values()) / PODS_NEEDED))
    harness.wait("9 pods", lambda: harness.status().get("ready") == "9/9", DEADLINE_S)
    generation, since_s = harness.resource()["metadata"]["generation"], time.monotonic()

    def share():
        return loads.get(f"{NAME}-8", 0) / (sum(loads.values()) / 9)

    def is_steady():
        return share() >= 0.8 and time.monotonic() - since_s >= STEADY_S

    harness.wait("the ninth pod's share", lambda: measured(is_steady), 300)
    record_property("share of the ninth pod", round(share(), 2))
    record_property("loads", loads)
    assert harness.resource()["metadata"]["generation"] == generation, "it was scaled again"
    conditions = harness.kubectl.json("hpa", NAME)["status"]["conditions"]
    reasons = {row["type"]: row["reason"] for row in conditions}
    assert reasons["ScalingActive"] == "ValidMetricFound"
    assert reasons["ScalingLimited"] == "DesiredWithinRange"
    assert loads[table(harness)[HOT_PARTITION]["owner_name"]] > sum(loads.values()) / 9


def test_a_roll_of_ten_pods_moves_each_partition_away_and_back(harness, record_property):
    apply(harness, 10, {})
    harness.wait_whole(DEADLINE_S)
    before = sum(int(row["epoch"]) for row in table(harness))
    owners = [row["owner_name"] for row in table(harness)]
    roll(harness, 2 * DEADLINE_S)

    def kept():
        return sum(
            row["owner_name"] == old for row, old in zip(table(harness), owners, strict=True)
        )

    harness.wait("partitions to return", lambda: kept() >= 0.9 * PARTITIONS)
    moves = (sum(int(row["epoch"]) for row in table(harness)) - before) / PARTITIONS
    record_property("moves per partition", round(moves, 2))
    assert 1 <= moves <= 2.5
