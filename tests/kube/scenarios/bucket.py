"""An S3 server that the testbed's pods can reach."""

import os
import signal
import subprocess

import pytest

from tests.kube.testbed import layout
from tests.programs import program
from tests.support.s3 import point_clients_at, running_s3

S3_PORT = 8333


@pytest.fixture
def endpoint(cluster, monkeypatch):
    """Run the S3 server, and return the URL at which pods reach it through a relay."""
    with running_s3() as server:
        point_clients_at(server.endpoint, monkeypatch)
        listen = f"TCP-LISTEN:{S3_PORT},bind={layout.HUB_IP},fork,reuseaddr"
        socat = (str(program("socat")), listen, f"UNIX-CONNECT:{server.unix_socket}")
        command = cluster.nodes().exec_command("hub", *socat)
        with subprocess.Popen(command, start_new_session=True) as relay:
            try:
                yield f"http://{layout.HUB_IP}:{S3_PORT}"
            finally:
                os.killpg(relay.pid, signal.SIGKILL)
