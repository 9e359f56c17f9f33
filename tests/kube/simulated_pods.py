"""Let clusters become ready on a bare control plane, which has no controllers and no nodes.

`python -m tests.kube.simulated_pods` is the real operator, except that its sidecars are simulated.
`run_pods` does the work of the StatefulSet controller and the kubelets, but never replaces a pod.
"""

import json
import sys
from unittest.mock import patch

from parti_operator import main, names
from parti_operator.children.common import digest
from parti_operator.kube.api import CLAIM, POD, STATEFUL_SET
from tests.kube.bare_operator import path_of
from tests.kube.testbed.control_plane import ControlPlane
from tests.parti_operator.memory_sidecars import MemorySidecars, Process
from tests.parti_operator.plan.model_cluster import Disk

OPERATOR = (sys.executable, "-m", "tests.kube.simulated_pods")
REPLICAS = 3
_STEPS = 10  # of the simulation, for each observation


class _Sidecars(MemorySidecars):
    """Starts a sidecar at each new address. Those of one /24 network form a cluster."""

    async def observe(self, addresses):
        for pod, address in addresses.items():
            if address not in self.processes:
                self.start(Process(address.rpartition(".")[0], pod, address, Disk()))
        for _ in range(_STEPS):
            self.step()
        return await super().observe(addresses)


def run_pods(plane: ControlPlane, namespace: str, network: int) -> None:
    """Report the StatefulSet's newest revision, and create its ready pods if there are none."""
    path = path_of(STATEFUL_SET, namespace, "orders")
    if not (text := plane.call("GET", path)):
        return
    pods = json.loads(text)
    generation, revision = pods["metadata"]["generation"], digest(pods["spec"]["template"])
    if pods["status"].get("observedGeneration") == generation:
        return
    status = {"observedGeneration": generation, "updateRevision": revision}
    if "currentRevision" not in pods["status"]:
        status |= {"currentRevision": revision, "replicas": REPLICAS, "readyReplicas": REPLICAS}
        for ordinal in range(REPLICAS):
            _create(plane, pods, ordinal, f"127.1.{network}.{ordinal + 1}")
    plane.call("PATCH", f"{path}/status", {"status": status})


def _create(plane: ControlPlane, pods: dict, ordinal: int, address: str) -> None:
    namespace, template = pods["metadata"]["namespace"], pods["spec"]["template"]
    [claim] = pods["spec"]["volumeClaimTemplates"]
    metadata = {**claim["metadata"], "name": names.data_claim("orders", ordinal)}
    plane.call("POST", path_of(CLAIM, namespace), {"metadata": metadata, "spec": claim["spec"]})
    name = names.pod("orders", ordinal)
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "orders", "controller": True}
    metadata = {
        "name": name,
        "labels": {**template["metadata"]["labels"], "controller-revision-hash": digest(template)},
        "annotations": template["metadata"]["annotations"],
        "ownerReferences": [{**owner, "uid": pods["metadata"]["uid"]}],
    }
    volumes = [*template["spec"]["volumes"], {"name": names.DATA_VOLUME, "emptyDir": {}}]
    spec = {**template["spec"], "volumes": volumes, "nodeName": f"node-{ordinal}"}
    plane.call("POST", path_of(POD, namespace), {"metadata": metadata, "spec": spec})
    ready = [{"type": "Ready", "status": "True"}]
    status = {"phase": "Running", "podIP": address, "conditions": ready}
    plane.call("PATCH", f"{path_of(POD, namespace, name)}/status", {"status": status})


if __name__ == "__main__":
    with patch("parti_operator.admin_client.GrpcSidecars", lambda *_: _Sidecars()):
        main.main()
