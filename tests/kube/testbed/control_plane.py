"""Only etcd and the API server, on loopback and without root, for tests that need no running pod.

The API server checks owner references, as OpenShift's does. No controller runs, so a StatefulSet
gets no pods and nothing is collected.
"""

import http.client
import json
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.kube.testbed import certificates
from tests.kube.testbed.commands import TestbedError, run, tail, wait_for
from tests.kube.testbed.forwarder import free_port
from tests.kube.testbed.kubectl import Kubectl
from tests.kube.testbed.layout import SERVICES

START_S = 120.0
CALL_S = 60.0
_SERVER = certificates.Certificate("apiserver", "kube-apiserver", addresses=("127.0.0.1",))
# `audit.log` gets a line for each request of a service account.
_AUDIT = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["ResponseStarted", "ResponseComplete"],
    "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
}
_ADMIN = certificates.Certificate("admin", "admin", "system:masters")


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A running API server. Bodies are text, because Python cannot parse all that it accepts."""

    programs: Path
    folder: Path
    port: int
    context: ssl.SSLContext

    @property
    def kubectl(self) -> Kubectl:
        return Kubectl(str(self.programs / "kubectl"), self.folder / "admin.kubeconfig")

    def kubeconfig(self, user: certificates.Certificate) -> Path:
        """Issue the user's certificate, and return a kubeconfig with it."""
        run(certificates.certificate_arguments(self.folder, user))
        names = {"ca": "ca.crt", "certificate": f"{user.file}.crt", "key": f"{user.file}.key"}
        keys = {key: (self.folder / name).read_bytes() for key, name in names.items()}
        path = self.folder / f"{user.file}.kubeconfig"
        path.write_text(certificates.kubeconfig(user.file, f"https://127.0.0.1:{self.port}", keys))
        return path

    def call(self, method: str, path: str, body: object = None) -> str:
        """Send the administrator's request; return the answer, or "" if a GET finds nothing."""
        text = body if body is None or isinstance(body, str) else json.dumps(body)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        address = ("127.0.0.1", self.port)
        connection = http.client.HTTPSConnection(*address, context=self.context, timeout=CALL_S)
        with closing(connection):
            connection.request(method, path, text, {"Content-Type": kind})
            answer = connection.getresponse()
            said = answer.read().decode()
        if (method, answer.status) == ("GET", http.HTTPStatus.NOT_FOUND):
            return ""
        if answer.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise TestbedError(f"{method} {path}: {said[:1_000]}")
        return said

    def is_ready(self) -> bool:
        with suppress(OSError, TestbedError):
            return self.call("GET", "/readyz") == "ok"
        return False


@contextmanager
def running(programs: Path, folder: Path) -> Iterator[ControlPlane]:
    """Run a new control plane for the block, with its files and logs in `folder`."""
    run(certificates.authority_arguments(folder, certificates.CA))
    run(certificates.certificate_arguments(folder, _SERVER))
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    plane = ControlPlane(programs, folder, free_port(), context)
    plane.kubeconfig(_ADMIN)
    context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
    (folder / "audit.json").write_text(json.dumps(_AUDIT))
    etcd = f"http://127.0.0.1:{free_port()}"
    with ExitStack() as stack:
        for name, flags in (
            ("etcd", _etcd(etcd)),
            ("kube-apiserver", _apiserver(etcd, plane.port)),
        ):
            log = stack.enter_context((folder / f"{name}.log").open("w"))
            process = subprocess.Popen(
                [programs / name, *flags], cwd=folder, stdout=log, stderr=log
            )
            stack.enter_context(process)
            stack.callback(process.kill)
        said = folder / "kube-apiserver.log"
        wait_for(plane.is_ready, START_S, "the API server", seen=lambda: tail(said))
        yield plane


def _etcd(url: str) -> list[str]:
    return [
        "--data-dir=etcd",
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
        "--unsafe-no-fsync",
    ]


def _apiserver(etcd: str, port: int) -> list[str]:
    return [
        f"--etcd-servers={etcd}",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",  # it refuses a loopback address
        f"--secure-port={port}",
        f"--service-cluster-ip-range={SERVICES}",
        "--client-ca-file=ca.crt",
        "--tls-cert-file=apiserver.crt",
        "--tls-private-key-file=apiserver.key",
        "--service-account-issuer=https://127.0.0.1",
        "--service-account-key-file=apiserver.crt",
        "--service-account-signing-key-file=apiserver.key",
        "--authorization-mode=RBAC",
        "--audit-policy-file=audit.json",
        "--audit-log-path=audit.log",
        "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",
        # These two need controllers.
        "--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection",
    ]
