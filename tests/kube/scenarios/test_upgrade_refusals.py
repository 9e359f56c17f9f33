"""The operator's upgrade stops no pod of a cluster that a new rule would refuse.

Each cluster has one pod, and its status must name the remedies. The upgrade begins without rollout
slots, so that no ordinary roll replaces a pod.
"""

import json

import pytest

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.fleet import CHART
from tests.kube.scenarios.objects import SIDECAR, container, parti_cluster
from tests.kube.scenarios.server_fleet import released_fleet
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import wait_for

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_200)]
POLICY = "persistentVolumeClaimRetentionPolicy"
DENY_ALL = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "deny-all"},
    "spec": {"podSelector": {}, "policyTypes": ["Ingress"]},
}
REMEDIES = {
    "server": ("noStaleState", "/wait-for-drain", "networkPolicy.from", "name the same place"),
    "kept": ("spec.restore was not used",),
    "grpcio": ("PARTI_PEER_SERVER",),
}


class Clusters:
    """The PartiClusters of one namespace, by their names."""

    def __init__(self, harness):
        self.kubectl, self._image = harness.kubectl, harness.images.app

    def apply(self, name, app=None, **spec):
        app = app or container("app", self._image, "tests.kube.app.releases", "one")
        template = {"spec": {"containers": [app]}}
        cluster = parti_cluster("", {"replicas": 1, "template": template, **PATIENT, **spec})
        self.kubectl.apply({**cluster, "metadata": {"name": name}})

    def change(self, name, kind="particluster", **spec):
        self.kubectl("patch", kind, name, "--type=merge", f"--patch={json.dumps({'spec': spec})}")

    def status(self, name):
        return self.kubectl.json("particluster", name).get("status", {})

    def wait(self, name, what, check):
        wait_for(check, DEADLINE_S, f"{what} of {name}", seen=lambda: str(self.status(name)))

    def wait_for_texts(self, name, *texts):
        self.wait(name, texts, lambda: all(text in str(self.status(name)) for text in texts))

    def wait_ready(self, *names):
        for name in names:
            self.wait(name, "the start", lambda n=name: self.status(n).get("phase") == "Ready")

    def processes(self):
        """Return the ids of the containers of each ready pod."""
        return {
            pod["metadata"]["name"]: [
                each["containerID"]
                for field in ("initContainerStatuses", "containerStatuses")
                for each in pod["status"][field]
            ]
            for pod in self.kubectl.items("pods")
            if condition(pod, "Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
        }

    def sidecar_image(self, name):
        pod = self.kubectl.json("statefulset", name)["spec"]["template"]["spec"]
        return next(each["image"] for each in pod["initContainers"] if each["name"] == SIDECAR)


def start_clusters(clusters, image):
    """Start clusters that the last release accepts, and that this one would not create."""
    server = container("server", image, "tests.kube.app.cart_server")
    server["lifecycle"] = {"preStop": {"exec": {"command": ["python", "-c", "pass"]}}}
    gateway = {"port": 8080, "routes": [{"path": "/carts", "header": "X-Cart"}]}
    clusters.apply("server", server, gateway=gateway, networkPolicy={"enabled": True})
    clusters.apply("grpcio", sidecar={"env": [{"name": "PARTI_PEER_SERVER", "value": "grpcio"}]})
    clusters.apply("kept")
    clusters.wait_ready("kept")
    clusters.kubectl("delete", "particluster/kept", "--cascade=foreground", deadline_s=DEADLINE_S)
    clusters.apply("kept", restore={"claimName": "backups"})
    clusters.wait_ready(*REMEDIES)
    clusters.kubectl.apply(DENY_ALL)
    clusters.change(
        "server",
        backup={"schedule": "@yearly", "claimName": "backups"},
        restore={"claimName": "other", "optional": True},
    )
    # This is what the last release leaves if a cluster is paused during a scale-down.
    clusters.change("kept", paused=True)
    clusters.kubectl("wait", "particluster/kept", "--for=condition=Paused")
    clusters.change("kept", "statefulset", **{POLICY: {"whenScaled": "Delete"}})


def test_clusters_that_new_rules_would_refuse_keep_their_pods(
    cluster, api, images, table, tmp_path_factory
):
    with released_fleet(cluster, api, images, table, tmp_path_factory) as (installed, harness, _):
        clusters = Clusters(harness)
        start_clusters(clusters, images.app)
        wait_for(lambda: len(clusters.processes()) == len(REMEDIES), DEADLINE_S, "ready pods")
        before = clusters.processes()

        installed.helm("upgrade", "parti", CHART, "--reuse-values", "--set=rolls.max=0")
        for name, remedies in REMEDIES.items():
            clusters.wait_for_texts(name, *remedies)
        kept = clusters.kubectl.json("statefulset", "kept")
        assert kept["spec"][POLICY]["whenScaled"] == "Retain"

        # Two rules refuse a change, and not a state.
        routes = {"spec": {"gateway": {"routes": [{"path": "/carts", "header": "X-User"}]}}}
        patch = ("patch", "particluster/server", "--type=merge", f"--patch={json.dumps(routes)}")
        assert "allowKeyChange" in clusters.kubectl.refused(*patch)
        clusters.change("server", tls={"secretName": "kept-parti-tls"})
        clusters.wait_for_texts("server", "AnotherCA", "To switch")
        assert clusters.processes() == before

        # A cluster that only has warnings still gets the new sidecar.
        clusters.change("server", tls=None)
        installed.helm("upgrade", "parti", CHART, "--reuse-values", "--set=rolls.max=1")
        clusters.wait(
            "server",
            "a new pod",
            lambda: clusters.processes().get("server-0") not in (None, before["server-0"]),
        )
        assert clusters.sidecar_image("server") == images.sidecar
        assert clusters.processes()["grpcio-0"] == before["grpcio-0"]


def test_a_cluster_whose_operator_may_not_use_secrets_keeps_its_pods(
    cluster, api, images, table, tmp_path_factory
):
    values = "--set=rbac.secrets=false,injection.enabled=false"  # injection needs Secrets
    fleet = released_fleet(cluster, api, images, table, tmp_path_factory, values)
    with fleet as (installed, harness, _):
        clusters = Clusters(harness)
        clusters.apply("plain")
        clusters.wait_ready("plain")
        wait_for(clusters.processes, DEADLINE_S, "a ready pod")
        before = clusters.processes()

        installed.helm("upgrade", "parti", CHART, "--reuse-values")
        clusters.wait_for_texts("plain", "NoRights", "set spec.tls.enabled to false")
        assert (clusters.processes(), clusters.sidecar_image("plain")) == (before, installed.former)
