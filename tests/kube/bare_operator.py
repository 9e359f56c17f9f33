"""The operator's process on a bare control plane, with only the rights of `install.yaml`."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from parti_cli.dev.launching import import_path_environment
from parti_operator.kube.api import KINDS, LEASE, Kind
from tests.kube.operator_objects import CHART_NAMESPACE, ROOT, wait_for_crd
from tests.kube.testbed.certificates import Certificate
from tests.kube.testbed.commands import tail, wait_for
from tests.kube.testbed.control_plane import START_S, ControlPlane
from tests.released.programs import TODAY

ACCOUNT = Certificate(
    "operator", f"system:serviceaccount:{CHART_NAMESPACE}:parti-operator", "system:serviceaccounts"
)


def path_of(kind: Kind, namespace: str, name: str = "") -> str:
    root = "apis" if kind.group else "api"
    return f"/{root}/{kind.api_version}/namespaces/{namespace}/{kind.plural}/{name}".rstrip("/")


THE_LEASE = path_of(LEASE, CHART_NAMESPACE, "parti-operator")


def install(plane: ControlPlane, *namespaces: str) -> None:
    """Apply `install.yaml`, whose Deployment gets no pods, and create the namespaces."""
    plane.kubectl("create", "--filename", str(ROOT / "manifests" / "install.yaml"))
    wait_for_crd(plane.kubectl)
    for name in namespaces:
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})


def clear(plane: ControlPlane, namespace: str) -> None:
    """Delete the objects of all kinds that the operator knows, as a controller would."""
    for kind in KINDS.values():
        if kind.namespaced and kind.name != "PodMonitor":
            plane.call("DELETE", path_of(kind, namespace))


@contextmanager
def leading(
    plane: ControlPlane, command: Sequence[str] = TODAY.operator, *, resyncs_often: bool = True
) -> Iterator[subprocess.Popen[bytes]]:
    """Run the operator for all namespaces, and yield its process once it holds the Lease."""
    environment = import_path_environment() | {"KUBECONFIG": str(plane.kubeconfig(ACCOUNT))}
    flags = ["--all-namespaces=true", f"--namespace={CHART_NAMESPACE}"]
    flags += ["--resync-seconds=10"] if resyncs_often else []
    plane.call("DELETE", path_of(LEASE, CHART_NAMESPACE))
    log = plane.folder / "operator.log"
    whole = [*command, *flags, "--http-address=127.0.0.1:0"]
    with log.open("w") as said, subprocess.Popen(whole, env=environment, stderr=said) as process:
        try:
            wait_for(lambda: process.poll() or plane.call("GET", THE_LEASE), START_S, "the Lease")
            assert process.poll() is None, "the operator has exited"
            yield process
        finally:
            process.kill()
            print(tail(log))  # noqa: T201 - shown if the test fails
