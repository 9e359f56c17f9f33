"""A real Traefik as the ingress controller of a testbed.

It runs inside the hub, which reaches the apiserver and all pods, and nothing else.
"""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.kube.scenarios.objects import NAME, Document
from tests.kube.testbed.layout import API_PORT, HUB, HUB_IP
from tests.kube.testbed.testbed import Testbed
from tests.programs import program

PORT = 8_800
ADDRESS = f"{HUB_IP}:{PORT}"
# Tells Traefik's Ingress provider to use HTTP/2 without TLS for a Service.
H2C = {"traefik.ingress.kubernetes.io/service.serversscheme": "h2c"}


@contextmanager
def running_traefik(testbed: Testbed, folder: Path) -> Iterator[None]:
    """Serve all Ingresses at `ADDRESS`, with Traefik's defaults and without retries."""
    kubeconfig = json.loads(testbed.kubeconfig.read_text())
    kubeconfig["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{API_PORT}"
    (folder / "kubeconfig").write_text(json.dumps(kubeconfig))
    command = testbed.exec_command(
        HUB,
        str(program("traefik")),
        f"--entrypoints.web.address={ADDRESS}",
        "--providers.kubernetesingress=true",
        "--accesslog.filters.statuscodes=400-599",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
    )
    environment = {"PATH": "/usr/bin:/bin", "KUBECONFIG": str(folder / "kubeconfig")}
    with (
        (folder / "traefik.log").open("w") as log,
        subprocess.Popen(command, env=environment, stdout=log, stderr=log, process_group=0) as run,
    ):
        try:
            yield
        finally:
            os.killpg(run.pid, signal.SIGKILL)
            print((folder / "traefik.log").read_text())  # noqa: T201


def ingress(path: str) -> Document:
    """Return an Ingress that leads this prefix to the gateway of its namespace."""
    backend = {"service": {"name": NAME, "port": {"number": 80}}}
    rule = {"http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": NAME},
        "spec": {"rules": [rule]},
    }
