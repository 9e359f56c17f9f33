"""A TypeScript entity on PostgreSQL is called through a rolling update and a pod's deletion."""

import subprocess

import pytest

from tests.kube.scenarios.clients import DEADLINE_S, assert_all_succeed, roll
from tests.kube.scenarios.counters import start_counters
from tests.kube.scenarios.objects import NAME

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]


@pytest.fixture(scope="module", autouse=True)
def _called(harness, counter_image, database):
    start_counters(harness, counter_image)


def test_a_rolling_update_fails_no_call(harness, record_property):
    roll(harness)
    record_property("calls", assert_all_succeed(harness.kubectl, "caller"))


def test_a_deleted_pod_drains_before_its_application_and_its_host_stop(harness, record_property):
    pod = f"{NAME}-1"
    before = harness.uid(pod)
    assert pod in harness.owners(pod)
    command = harness.kubectl.command("logs", pod, "--container=app", "--follow")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as log:
        try:
            assert log.stdout.readline() == "serving\n"
            harness.kubectl("delete", "pod", pod, "--wait=false")
            assert log.stdout.readline() == "stopping: 0 partitions, host 200\n"
        finally:
            log.kill()
    harness.wait_replaced(pod, before)
    harness.wait_whole(DEADLINE_S)
    record_property("calls", assert_all_succeed(harness.kubectl, "caller"))
