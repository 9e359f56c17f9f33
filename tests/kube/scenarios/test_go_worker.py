"""examples/hello/go serves through a scale from 3 to 5 to 3, without a failed request."""

import shutil

import pytest

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.objects import container
from tests.kube.testbed import buildah
from tests.support.layout import ROOT
from tests.support.sdks import go_worker_app

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]

IMAGE = "localhost/parti/hello-go:test"
# Each visit is a process of its own, which sends with the Go client through the pod's sender.
VISITS = """trap exit TERM
while true; do
  number=$((number + 1)); user=user-$((number % 200)); reply=$(hello $user 2>&1)
  case $reply in "visit "*" of $user (epoch "*) echo ok;; *) echo "$reply";; esac
  sleep 0.05
done"""


def test_scaling_up_and_down_fails_no_request(harness, cluster, tmp_path, record_property):
    [program] = go_worker_app(ROOT / "examples" / "hello" / "go")
    shutil.copy(program, tmp_path / "hello")
    buildah.build(tmp_path, "", IMAGE, ROOT / "tests" / "kube" / "app" / "hello_go" / "Dockerfile")
    cluster.nodes().load_built((IMAGE,))
    harness.apply(template={"spec": {"containers": [container("app", IMAGE)]}}, **PATIENT)
    harness.wait_whole(DEADLINE_S)
    visitor = plain_pod("visitor", IMAGE, sends=True)
    visitor["spec"]["containers"][0]["command"] = ["sh", "-c", VISITS]
    start_client(harness.kubectl, visitor)
    for replicas in (5, 3):
        harness.scale(replicas)
        harness.wait_whole(DEADLINE_S)
        record_property(f"visits at {replicas}", assert_all_succeed(harness.kubectl, "visitor"))
