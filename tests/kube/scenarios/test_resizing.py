"""Changes of `replicas` as an autoscaler makes them, under load: no call may fail."""

import itertools
import time

import pytest

from tests.kube.scenarios.clients import PATIENT
from tests.kube.scenarios.objects import NAME, notes_claim, parti_cluster

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
DEADLINE_S = 400.0
CHANGE_EVERY_S = 20.0


def release(harness, image, **spec):
    """Apply the manifest without `replicas`, unless `spec` has that field."""
    cluster = parti_cluster(image, PATIENT)
    del cluster["spec"]["replicas"]
    cluster["spec"] |= spec
    harness.kubectl.apply(notes_claim(), cluster)


def test_handing_replicas_over_restarts_no_pod(harness):
    release(harness, harness.images.app, replicas=4)
    harness.wait_whole(DEADLINE_S)
    before = harness.processes()
    with harness.scenario("hand replicas over", graceful=True):
        release(harness, harness.images.app, paused=True)
        assert harness.resource()["spec"]["replicas"] == 3
        harness.kubectl("wait", f"particluster/{NAME}", "--for=condition=Paused")
        harness.scale(4)
        release(harness, harness.images.app)
    assert harness.processes() == before


def test_a_cluster_goes_from_four_pods_to_one_and_back(harness):
    for replicas in (1, 4):
        with harness.scenario(f"scale to {replicas}", graceful=True):
            harness.scale(replicas)
            harness.wait_whole(DEADLINE_S)
        assert len(harness.pods()) == replicas


def test_a_release_ends_while_replicas_changes_every_20_seconds(harness, record_property):
    sizes, changes, begun_s = itertools.cycle([5, 4, 3, 4]), [], time.monotonic()

    def has_ended():
        if time.monotonic() - begun_s >= len(changes) * CHANGE_EVERY_S:
            changes.append(next(sizes))
            harness.scale(changes[-1])
        images = {pod["spec"]["containers"][0]["image"] for pod in harness.pods()}
        return images == {harness.images.app_next} and not harness.status().get("roll")

    with harness.scenario("a release while replicas changes", graceful=True):
        release(harness, harness.images.app_next, minReadySeconds=12)
        harness.wait("the end of the release", has_ended, DEADLINE_S)
        harness.wait_whole(DEADLINE_S)
    record_property("sizes during the release", changes)
    assert len(changes) > 2, "the release was too quick to meet two scale-downs"
    assert {pod["spec"]["containers"][0]["image"] for pod in harness.pods()} == {
        harness.images.app_next
    }
