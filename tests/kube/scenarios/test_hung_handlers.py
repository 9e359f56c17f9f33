"""The manual's liveness probe restarts a worker whose handlers all hang, and no other."""

import pytest
import yaml

from tests.kube.scenarios.objects import NAME, SIDECAR, WORKER, parti_cluster
from tests.manual.pages import ROOT, blocks

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
PODS = [f"{NAME}-{ordinal}" for ordinal in range(3)]
# The messages' timeout is 30 s. Then come 5 s until they are overdue, the probes and the stop.
RESTARTED_WITHIN_S = 100.0


def test_the_probe_restarts_a_worker_whose_handlers_hang(harness):
    texts = blocks(ROOT / "docs/run/unhealthy-pods.md", "yaml")
    [shown] = [yaml.safe_load(text) for text in texts if "livenessProbe" in text]
    template = parti_cluster(harness.images.app, {})["spec"]["template"]
    [worker] = [each for each in template["spec"]["containers"] if each["name"] == WORKER]
    worker["livenessProbe"] = shown["spec"]["template"]["spec"]["containers"][0]["livenessProbe"]
    harness.apply(template=template)
    harness.wait_whole()

    with harness.scenario("all handlers of one pod hang", graceful=False):
        harness.kill_container(harness.pod(PODS[1]), WORKER, "SIGUSR1")
        harness.wait("its restart", lambda: harness.restarts(PODS[1], WORKER), RESTARTED_WITHIN_S)
    events = harness.kubectl("get", "events", "--field-selector=reason=Unhealthy")
    assert "Liveness probe failed: HTTP probe failed with statuscode: 503" in events

    with harness.scenario("after the restart of the hung worker", graceful=True):
        pass
    assert [harness.restarts(pod, WORKER) for pod in PODS] == [0, 1, 0]
    assert [harness.restarts(pod, SIDECAR) for pod in PODS] == [0, 0, 0]
