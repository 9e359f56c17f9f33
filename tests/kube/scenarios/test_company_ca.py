"""A cluster with the Secrets of the cert-manager example bootstraps and renews under load."""

from hashlib import sha256

import pytest

from parti_operator.pki.authority import as_data
from tests.kube.scenarios.encryption import encrypted
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import NAME, SIDECAR
from tests.support.cert_manager import ADMIN, MEMBERS, CertManager, example

KUBELET_DEADLINE_S = 150.0


def apply_secrets(harness: Harness, issuer: CertManager) -> None:
    for name, issued in {MEMBERS: MEMBERS, f"{NAME}-admin": ADMIN}.items():
        secret = {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls"}
        data = as_data(issuer.secrets[issued])
        harness.kubectl.apply({**secret, "metadata": {"name": name}, "data": data})


@pytest.mark.slow_on_kube
@pytest.mark.timeout(420)
def test_a_cluster_with_an_intermediate_ca_bootstraps_and_renews(harness: Harness) -> None:
    issuer = CertManager()
    apply_secrets(harness, issuer)
    harness.apply(tls=example("PartiCluster")["orders"]["tls"])
    harness.wait_whole()
    harness.wait("encryption", lambda: encrypted(harness) == ("True", "Encrypted"))
    processes, pods = harness.processes(), [pod["metadata"]["name"] for pod in harness.pods()]
    with harness.scenario("the intermediate CA and the certificate are renewed", graceful=True):
        issuer.renew()
        apply_secrets(harness, issuer)
        # A change of a pod makes its kubelet update the volumes now, not within 90 seconds.
        harness.kubectl("annotate", "pods", *pods, "example.com/renewed=true")
        digest = sha256(issuer.secrets[MEMBERS]["tls.crt"]).hexdigest()
        stats = ("parti", "stats", "--output=json")
        harness.wait(
            "members to load the new chain",
            lambda: all(digest in harness.kubectl.exec(p, *stats, container=SIDECAR) for p in pods),
            KUBELET_DEADLINE_S,
        )
    assert (harness.processes(), encrypted(harness)) == (processes, ("True", "Encrypted"))
