"""A TypeScript entity on PostgreSQL is called through a rolling update and a pod's deletion."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    roll,
    start_client,
)
from tests.kube.scenarios.objects import NAME, container
from tests.kube.testbed import buildah, layout
from tests.programs import program
from tests.support.postgres import running_postgres
from tests.support.sdks import typescript_app

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
IMAGE = "localhost/parti/counter:test"
APP = layout.REPOSITORY / "tests" / "kube" / "app" / "counter"
DATABASE_PORT = 5432


@pytest.fixture(scope="module")
def counter_image(cluster, images, tmp_path_factory):
    """Compile the entity against the SDK, and load an image with it and this machine's node."""
    context = tmp_path_factory.mktemp("counter")
    node, script = typescript_app(APP)
    shutil.copytree(Path(script).parent, context / "counter")
    shutil.copy(shutil.which(node), context / "node")
    buildah.build(context, "", IMAGE, APP / "Dockerfile")
    cluster.nodes().load_built((IMAGE,))
    return IMAGE


@pytest.fixture(scope="module")
def database_url(cluster):
    """Run PostgreSQL on this machine, with a relay to its socket from the testbed's network."""
    with tempfile.TemporaryDirectory() as sockets:
        Path(sockets).chmod(0o777)  # the server runs as another user
        with running_postgres(f"unix_socket_directories={sockets}", "fsync=off") as server:
            listen = f"TCP-LISTEN:{DATABASE_PORT},bind={layout.HUB_IP},fork,reuseaddr"
            connect = f"UNIX-CONNECT:{sockets}/.s.PGSQL.{server.port}"
            command = cluster.nodes().exec_command("hub", str(program("socat")), listen, connect)
            with subprocess.Popen(command, start_new_session=True) as relay:
                try:
                    yield f"postgresql://parti@{layout.HUB_IP}/postgres?sslmode=disable"
                finally:
                    os.killpg(relay.pid, signal.SIGKILL)


@pytest.fixture(scope="module", autouse=True)
def _called(harness, counter_image, database_url):
    harness.kubectl("create", "secret", "generic", "shop-db", f"--from-literal=url={database_url}")
    harness.apply(
        template={"spec": {"containers": [container("app", counter_image)]}},
        http={"port": 8080},
        entities={"store": {"secretKeyRef": {"name": "shop-db", "key": "url"}}},
        **PATIENT,
    )
    harness.wait_whole(DEADLINE_S)
    caller = plain_pod("caller", harness.images.app, "tests.kube.app.counter_caller", sends=True)
    start_client(harness.kubectl, caller)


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
