"""An application is killed at its memory limit, freezes, and is killed by one partition's load.

It has the manual's probe. `kubectl describe` must name each cause.
"""

import re
import time

import pytest
import yaml

from tests.kube.app.failing_worker import BROKEN, LARGE_MIB, TOO_LARGE
from tests.kube.scenarios.objects import FOLDER, LOAD, NAME, SIDECAR, WORKER, parti_cluster
from tests.kube.testbed.commands import TestbedError
from tests.manual.pages import ROOT, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
PAGE = ROOT / "docs/run/unhealthy-pods.md"
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
FATAL = 37
# A killed worker fails only the calls that it holds. A frozen one also gets all that arrive until
# it is dropped: a third of 60 calls a second, for 7 s. Both limits leave room for a busy machine.
FAILED_PER_DEATH_MAX = 30
FAILED_PER_FREEZE_MAX = 250
CONFINED_WITHIN_S = 120.0  # the kubelet restarts a container immediately, then after 10 s and 20 s
UPDATED_WITHIN_S = 300.0  # the operator waits 30 s before it replaces each crashing pod


def shown(field):
    [text] = [text for text in blocks(PAGE, "yaml") if f"{field}:" in text]
    return yaml.safe_load(text)["spec"]["template"]["spec"]["containers"][0][field]


def template(image, limit_mib, *arguments):
    found = parti_cluster(image, {})["spec"]["template"]
    [worker] = [each for each in found["spec"]["containers"] if each["name"] == WORKER]
    worker["args"] = ["tests.kube.app.failing_worker", FOLDER, *arguments]
    worker["resources"] = {"limits": {"memory": f"{limit_mib}Mi"}}
    worker["livenessProbe"] = shown("livenessProbe")
    return found


def wait_described(harness, pattern):
    def is_described():
        text = harness.kubectl("describe", "particluster", NAME)
        return re.search(pattern, text)

    harness.wait(f"kubectl describe to show {pattern}", is_described)


def degraded(harness):
    return next(row for row in harness.status()["conditions"] if row["type"] == "Degraded")


def restarts(harness, container=WORKER):
    return [harness.restarts(pod, container) for pod in PODS]


def parti(harness, *arguments):
    return harness.kubectl.exec(PODS[0], "parti", *arguments, container=SIDECAR)


def failed(table):
    return sum(table.rows[-1].failed.values())


@pytest.fixture(scope="module", autouse=True)
def _applied(harness):
    harness.apply(template=template(harness.images.app, LARGE_MIB * 3 // 4))
    harness.wait_whole()


def test_a_killed_and_a_frozen_worker_are_named_and_restarted(harness, table):
    killed_at_the_memory_limit(harness, table)
    frozen(harness, table)


def killed_at_the_memory_limit(harness, table):
    with harness.scenario("a worker reaches its memory limit", graceful=False):
        harness.kill_container(harness.pod(PODS[0]), WORKER, "SIGUSR2")
        wait_described(harness, rf"WorkerLost .*{PODS[0]} lost its worker.*OOMKilled")
        harness.wait("its restart", lambda: harness.restarts(PODS[0], WORKER))
    assert restarts(harness) == [1, 0, 0]
    assert failed(table) <= FAILED_PER_DEATH_MAX


def frozen(harness, table):
    def is_reported():
        # The probe may restart the worker between two passes over an idle cluster, so cause some.
        harness.kubectl("annotate", "--overwrite", "particluster", NAME, f"seen={time.time()}")
        return degraded(harness)["reason"] == "WorkerFrozen"

    with harness.scenario("a worker freezes", graceful=False):
        harness.kill_container(harness.pod(PODS[1]), WORKER, "SIGSTOP")
        harness.wait("the condition Degraded", is_reported)
        assert PODS[1] in degraded(harness)["message"]
        wait_described(harness, rf"WorkerLost .*{PODS[1]} lost its worker.*the worker was silent")
        harness.wait("its restart", lambda: harness.restarts(PODS[1], WORKER))
    assert "Liveness probe failed" in harness.kubectl("describe", "pod", PODS[1])
    assert restarts(harness) == [1, 1, 0]
    assert failed(table) <= FAILED_PER_FREEZE_MAX


def shares(harness):
    return {row["name"]: row["partitions"] for row in harness.status()["members"]}


def test_a_tenant_above_the_memory_limit_is_confined_until_a_release_raises_it(harness, table):
    owner = re.search(rf"{NAME}-\d", parti(harness, "locate", f"--partition={FATAL}"))[0]
    target = PODS[0] if owner == PODS[2] else PODS[2]
    write = f"open('{FOLDER}/{TOO_LARGE}', 'w').write('{FATAL}')"
    before = dict(zip(PODS, restarts(harness), strict=True))

    def is_confined():
        return degraded(harness)["reason"] == "PartitionConfined" and shares(harness)[target] == 1

    with harness.scenario("one partition's load kills its workers", graceful=False):
        harness.kubectl.exec(PODS[0], "python", "-c", write, container=LOAD)
        parti(harness, "move", str(FATAL), target)
        harness.wait("the confinement", is_confined, CONFINED_WITHIN_S)
        parti(harness, "move", str(FATAL), "auto")
        assert f"in {target}, partition {FATAL} is confined" in degraded(harness)["message"]
        assert "confined" in parti(harness, "explain", str(FATAL))
        with pytest.raises(TestbedError, match="confined"):
            parti(harness, "send", f"--partition={FATAL}", "check echo")
        wait_described(harness, rf"it was loading partitions? [\d, ]*\b{FATAL}\b.*OOMKilled")
        assert [pod for pod in PODS if harness.restarts(pod, WORKER) > before[pod]] == [target]
        harness.change(template=template(harness.images.app, 2 * LARGE_MIB))
        harness.wait_whole(UPDATED_WITHIN_S)
    assert restarts(harness) == [0, 0, 0]
    # During the release, the partition may visit each old pod. It gets one call in 64.
    assert failed(table) <= len(PODS) * FAILED_PER_DEATH_MAX + table.rows[-1].sent // 32
    parti(harness, "send", f"--partition={FATAL}", "check echo")


def test_a_release_whose_workers_crash_costs_one_pod_and_no_partition(harness, table):
    good, uids = harness.resource()["spec"]["template"], {pod: harness.uid(pod) for pod in PODS}
    before = dict(zip(PODS, restarts(harness), strict=True))
    broken = template(harness.images.app, 2 * LARGE_MIB, BROKEN)
    with harness.scenario("a release whose workers crash in each load", graceful=False):
        harness.change(template=broken, minReadySeconds=60)
        harness.wait("the stop", lambda: "stopped" in harness.status().get("roll", {}), 120)
        bad = harness.status()["roll"]["stopped"]["pod"]
        old = set(PODS) - {bad}
        harness.wait("the old pods to own all", lambda: harness.owners(min(old)) <= old)
        harness.change(template=good, minReadySeconds=0)
        harness.wait_whole(UPDATED_WITHIN_S)
    for pod in old:
        assert (harness.uid(pod), harness.restarts(pod, WORKER)) == (uids[pod], before[pod])
    assert failed(table) <= 2 * FAILED_PER_DEATH_MAX
