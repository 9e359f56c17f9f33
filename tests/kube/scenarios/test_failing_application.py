"""An application is killed at its memory limit, freezes, and is killed by one partition's load.

It has the manual's probe and the manual's guard for loads. `kubectl describe` must name each cause.
"""

import re
import time

import pytest
import yaml

from tests.kube.app.failing_worker import LARGE_MIB, TOO_LARGE
from tests.kube.scenarios.objects import FOLDER, LOAD, NAME, SIDECAR, WORKER, parti_cluster
from tests.manual.pages import ROOT, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
PAGE = ROOT / "docs/run/unhealthy-pods.md"
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
FATAL = 37
# A killed worker fails only the calls that it holds. A frozen one also gets all that arrive until
# it is dropped: a third of 60 calls a second, for 7 s. Both limits leave room for a busy machine.
FAILED_PER_DEATH_MAX = 30
FAILED_PER_FREEZE_MAX = 250
UPDATED_WITHIN_S = 240.0


def shown(field):
    [text] = [text for text in blocks(PAGE, "yaml") if f"{field}:" in text]
    return yaml.safe_load(text)["spec"]["template"]["spec"]["containers"][0][field]


def template(image, limit_mib):
    [guard] = [text for text in blocks(PAGE, "python") if "def guarded_load" in text]
    found = parti_cluster(image, {})["spec"]["template"]
    [worker] = [each for each in found["spec"]["containers"] if each["name"] == WORKER]
    worker["args"] = ["tests.kube.app.failing_worker", FOLDER]
    worker["env"] = [{"name": "GUARD", "value": guard}, *shown("env")]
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


def test_each_failure_is_named_and_cured(harness, table):
    harness.apply(template=template(harness.images.app, LARGE_MIB * 3 // 4))
    harness.wait_whole()
    killed_at_the_memory_limit(harness, table)
    frozen(harness, table)
    killed_by_one_load(harness, table)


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


def killed_by_one_load(harness, table):
    """Follow the runbook: find the partition, and raise the memory limit."""
    owner = re.search(rf"{NAME}-\d", parti(harness, "locate", f"--partition={FATAL}"))[0]
    write = f"open('{FOLDER}/{TOO_LARGE}', 'w').write('{FATAL}')"

    def is_rejected():
        return "has killed two workers" in parti(harness, "explain", str(FATAL))

    with harness.scenario("one partition's load kills its workers", graceful=False):
        harness.kubectl.exec(PODS[0], "python", "-c", write, container=LOAD)
        parti(harness, "move", str(FATAL), PODS[0] if owner == PODS[2] else PODS[2])
        wait_described(harness, rf"it was loading partitions? [\d, ]*\b{FATAL}\b.*OOMKilled")
        parti(harness, "move", str(FATAL), "auto")
        harness.wait("the guard to reject the partition", is_rejected)
        harness.wait("both restarts", lambda: sum(restarts(harness)) >= 4)
        harness.wait("all workers", lambda: all(m["ready"] for m in harness.status()["members"]))
        assert (sum(restarts(harness)), restarts(harness, SIDECAR)) == (4, [0, 0, 0])
        print(harness.kubectl("describe", "particluster", NAME).partition("Status:")[2])  # noqa: T201
        harness.change(template=template(harness.images.app, 2 * LARGE_MIB))
        harness.wait_whole(UPDATED_WITHIN_S)
    assert restarts(harness) == [0, 0, 0]
    # The rejected partition has one call in 64, which all may time out.
    assert failed(table) <= 2 * FAILED_PER_DEATH_MAX + table.rows[-1].sent // 32
    with harness.scenario("after the repair of that load", graceful=True):
        parti(harness, "send", f"--partition={FATAL}", "check echo")
