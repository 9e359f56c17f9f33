"""The operator, installed once per session from the chart, with only the chart's permissions."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.kubectl import Kubectl
from tools.render_manifests import NAMESPACE, is_hook, objects

CRD = "particlusters.parti.dev"
READY_DEADLINE_S = 90.0
_DEPLOYMENT = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments/parti-operator"
_CRD_PATH = f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{CRD}"
_PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
_LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/parti-operator"
_SELECTOR = "app.kubernetes.io/name=parti-operator"
_VALUES = {"watch": {"all": True}, "injection": {"enabled": True}}

Document = dict[str, Any]


class Installation:
    """The chart's installation on a cluster."""

    def __init__(
        self, kubectl: Kubectl, api: Reader, images: Images, values: Document = _VALUES
    ) -> None:
        self.kubectl = kubectl.within(NAMESPACE)
        self._apply = kubectl.apply  # a Role may belong to another namespace
        self._api = api
        self._documents = rendered(images, values)

    def install(self) -> None:
        """Apply all objects and wait for the operator; an existing Deployment is replaced."""
        self.kubectl("delete", "deployment", "parti-operator", "--ignore-not-found")
        crds = [one for one in self._documents if one["kind"] == "CustomResourceDefinition"]
        self.kubectl.apply(_namespace(), *crds)
        wait_for(self._crd_is_served, READY_DEADLINE_S, f"the CRD {CRD}")
        self._apply(*(one for one in self._documents if one not in crds))
        self.wait_ready()

    def is_there(self) -> bool:
        """Return whether the cluster already has an operator."""
        return self._api.find(_DEPLOYMENT) is not None

    def uninstall(self) -> None:
        """Remove all objects of the chart, including every PartiCluster."""
        for one in reversed(self._documents):
            kind, name = one["kind"], one["metadata"]["name"]
            self.kubectl("delete", kind, name, "--ignore-not-found")
        self.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")

    # --- queries

    def pods(self) -> list[Document]:
        """Return the operator's pods, except terminating ones."""
        found = self._api.items(_PODS, _SELECTOR)
        return [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]

    def pod(self, name: str) -> Document:
        """Return one of the operator's pods."""
        return self._api.get(f"{_PODS}/{name}")

    def holder(self) -> str:
        """Return the lease's holder identity (pod name and process suffix), or "" if it is free."""
        lease = self._api.find(_LEASE)
        return str((lease or {}).get("spec", {}).get("holderIdentity") or "")

    def leader(self) -> str:
        """Return the name of the pod that holds the lease."""
        return self.holder().rpartition("_")[0]

    def wait_ready(self) -> None:
        """Wait until all replicas are ready and one of them leads."""

        def ready() -> bool:
            pods = self.pods()
            names = {pod["metadata"]["name"] for pod in pods}
            whole = len(pods) == 2 and all(condition(pod, "Ready") == "True" for pod in pods)
            return whole and self.leader() in names

        wait_for(ready, READY_DEADLINE_S, "the operator", seen=self.said)

    def said(self) -> str:
        """Return the pod list and the last log lines, for a failure report."""
        logs = self.kubectl("logs", f"--selector={_SELECTOR}", "--prefix", "--tail=40")
        return self.kubectl("get", "pods", "-o", "wide") + logs

    def _crd_is_served(self) -> bool:
        return condition(self._api.find(_CRD_PATH) or {}, "Established") == "True"


@contextmanager
def installed(cluster: Cluster, api: Reader, images: Images) -> Iterator[Installation]:
    """Install the operator for the block.

    It stays afterwards if one was installed before, and on a testbed, which is either removed whole
    or kept for manual work.
    """
    installation = Installation(cluster.kubectl, api, images)
    stays = installation.is_there() or cluster.testbed is not None
    installation.install()
    try:
        yield installation
    finally:
        if not stays:
            installation.uninstall()


def rendered(images: Images, values: Document, **release: str) -> list[Document]:
    """Render the chart with these values and this tree's images, without hooks."""
    own = {"image": _image(images.operator), "sidecarImage": _image(images.sidecar)}
    return [one for one in objects({**own, **values}, **release) if not is_hook(one)]


def _image(name: str) -> dict[str, str]:
    repository, _, tag = name.rpartition(":")
    return {"repository": repository, "tag": tag}


def _namespace() -> Document:
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    metadata = {"name": NAMESPACE, "labels": labels}
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
