"""An in-memory simulation of the StatefulSet controller, kubelets and nodes.

Each `step` simulates 0.2 s. A deleted pod drains, like its preStop hook, and then terminates; a pod
on a lost node never does. A pod's name is reused only once it is free, and a disk lives as long as
its claim. These rules decide whether a member keeps its identity.
"""

import hashlib
import json
from dataclasses import replace
from typing import Any

from parti_operator import names
from parti_operator.kube.api import CLAIM, NODE, POD, STATEFUL_SET, Object
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.memory_sidecars import MemorySidecars, Process
from tests.parti_operator.plan.model_cluster import Disk

NODES = ("node-1", "node-2", "node-3")
_GRACE_STEPS = 100
_REVISION_LABEL = "controller-revision-hash"


class MemoryHarness:
    """Runs the simulated controllers and kubelets on a `MemoryKube` and `MemorySidecars`."""

    def __init__(self, kube: MemoryKube, sidecars: MemorySidecars) -> None:
        self.kube = kube
        self.sidecars = sidecars
        self.partitions_lost = 0  # partitions still owned by members when their pods terminated
        self.dead_nodes: set[str] = set()
        self._disks: dict[str, Disk] = {}  # by UID of the claim, or of the pod if ephemeral
        self._ending: dict[str, int] = {}  # steps since each pod began terminating, by UID
        self._addresses = 0
        self._revisions: dict[tuple[str, int], str] = {}  # by uid and generation
        self._templates: dict[str, Object] = {}  # by revision
        for name in NODES:
            kube.put(_node(name))

    def step(self) -> None:
        for stateful_set in list(self.kube.all(STATEFUL_SET)):
            self._control(stateful_set)
        for pod in list(self.kube.all(POD)):
            self._tend(pod)
        self._free_claims()
        self._forget_ended()
        self.sidecars.step()

    # --- faults that tests inject

    def kill_node(self, name: str) -> None:
        """Kill a node: its sidecars stop, and Kubernetes marks it and its pods as not ready."""
        self.dead_nodes.add(name)
        self.kube.set_status(NODE, "", name, {"conditions": [_condition("Ready", "Unknown")]})
        for pod in list(self.kube.all(POD)):
            if pod["spec"].get("nodeName") == name:
                self._set_ready(pod, ready=False)
                self.sidecars.processes.pop(pod["status"]["podIP"] + f":{names.ADMIN_PORT}", None)

    def lose_disk(self, namespace: str, pod: str, claim: str) -> None:
        """Delete a claim and its pod, as a user would."""
        self.kube.begin_removal(CLAIM, namespace, claim, force=False)
        self.kube.begin_removal(POD, namespace, pod, force=False)

    def copy_disk(self, source: Object, target: Object) -> None:
        """Give the claim `target` the content of the claim `source`, as a backup tool would."""
        moved = source["metadata"]["namespace"] != target["metadata"]["namespace"]
        disk = self._disks[source["metadata"]["uid"]]
        self._disks[target["metadata"]["uid"]] = replace(disk, copied=moved)

    # --- the StatefulSet controller

    def _control(self, stateful_set: Object) -> None:
        metadata, spec = stateful_set["metadata"], stateful_set["spec"]
        namespace = metadata["namespace"]
        revision = self._revision(stateful_set)
        current = (stateful_set.get("status") or {}).get("currentRevision") or revision
        partition = (spec["updateStrategy"].get("rollingUpdate") or {}).get("partition", 0)
        for ordinal in range(spec["replicas"]):
            self._ensure_pod(stateful_set, ordinal, current if ordinal < partition else revision)
        own = [pod for pod in self.kube.all(POD, namespace) if _is_owned(pod, metadata["uid"])]
        for pod in own:
            if names.ordinal(pod["metadata"]["name"]) >= spec["replicas"]:
                self.kube.begin_removal(POD, namespace, pod["metadata"]["name"], force=False)
        ready = sum(1 for pod in own if _is_ready(pod))
        updated = sum(1 for pod in own if pod["metadata"]["labels"][_REVISION_LABEL] == revision)
        is_complete = partition and updated == ready == len(own) == spec["replicas"]
        status = {
            "currentRevision": revision if is_complete else current,
            "observedGeneration": metadata["generation"],
            "replicas": len(own),
            "readyReplicas": ready,
            "updateRevision": revision,
        }
        self.kube.set_status(STATEFUL_SET, namespace, metadata["name"], status)

    def _revision(self, stateful_set: Object) -> str:
        metadata = stateful_set["metadata"]
        key = (metadata["uid"], metadata["generation"])
        if key not in self._revisions:
            self._revisions[key] = _revision(stateful_set["spec"]["template"])
            self._templates[self._revisions[key]] = stateful_set["spec"]["template"]
        return self._revisions[key]

    def _ensure_pod(self, stateful_set: Object, ordinal: int, revision: str) -> None:
        metadata, spec = stateful_set["metadata"], stateful_set["spec"]
        namespace = metadata["namespace"]
        name = names.pod(metadata["name"], ordinal)
        owners = [{"kind": "StatefulSet", "uid": metadata["uid"], "controller": True}]
        if (found := self.kube.find(POD, namespace, name)) is not None:
            if not found["metadata"].get("ownerReferences"):
                self.kube.edit(POD, namespace, name, {"metadata": {"ownerReferences": owners}})
            return
        claim = self._ensure_claim(stateful_set, ordinal)
        if claim is not None and "deletionTimestamp" in claim["metadata"]:
            return
        template = self._templates[revision]
        labels = {
            **template["metadata"].get("labels", {}),
            **spec["selector"]["matchLabels"],
            _REVISION_LABEL: revision,
        }
        self.kube.put(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {
                    "name": name,
                    "namespace": namespace,
                    "labels": labels,
                    "annotations": template["metadata"].get("annotations", {}),
                    "ownerReferences": owners,
                },
                "spec": {
                    "volumes": template["spec"].get("volumes", []),
                    "initContainers": template["spec"].get("initContainers", []),
                },
                "status": {"phase": "Pending"},
            }
        )

    def _ensure_claim(self, stateful_set: Object, ordinal: int) -> Object | None:
        metadata = stateful_set["metadata"]
        namespace, selected = metadata["namespace"], stateful_set["spec"]["selector"]["matchLabels"]
        for template in stateful_set["spec"].get("volumeClaimTemplates") or []:
            about = template["metadata"]
            name = f"{about['name']}-{names.pod(metadata['name'], ordinal)}"
            labels = {**about.get("labels", {}), **selected}
            if self.kube.find(CLAIM, namespace, name) is not None:
                continue
            self.kube.put(
                {
                    "apiVersion": "v1",
                    "kind": "PersistentVolumeClaim",
                    "metadata": {**about, "name": name, "namespace": namespace, "labels": labels},
                    "spec": template["spec"],
                    "status": {"phase": "Pending"},
                }
            )
        return self.kube.find(CLAIM, namespace, names.data_claim(metadata["name"], ordinal))

    # --- kubelets

    def _tend(self, pod: Object) -> None:
        if pod["spec"].get("nodeName") in self.dead_nodes:
            return
        if "deletionTimestamp" in pod["metadata"]:
            self._end(pod)
        elif pod["status"]["phase"] == "Pending":
            self._start(pod)
        else:
            process = self.sidecars.processes[_address(pod)]
            self._set_ready(pod, ready=self._serves(process))

    def _start(self, pod: Object) -> None:
        metadata = pod["metadata"]
        free = [name for name in NODES if name not in self.dead_nodes]
        node = free[names.ordinal(metadata["name"]) % len(free)]
        self._addresses += 1
        address = f"10.0.{self._addresses >> 8}.{self._addresses & 255}"
        patch = {"spec": {"nodeName": node}, "status": {"phase": "Running", "podIP": address}}
        self.kube.edit(POD, metadata["namespace"], metadata["name"], patch)
        cluster = metadata["labels"][names.CLUSTER_LABEL]
        self.sidecars.start(
            Process(
                group=f"{metadata['namespace']}/{cluster}",
                pod=metadata["name"],
                address=f"{address}:{names.ADMIN_PORT}",
                disk=self._disk_of(pod, cluster),
            )
        )

    def _disk_of(self, pod: Object, cluster: str) -> Disk:
        metadata = pod["metadata"]
        name = names.data_claim(cluster, names.ordinal(metadata["name"]))
        claim = self.kube.find(CLAIM, metadata["namespace"], name)
        if claim is not None:
            self.kube.edit(CLAIM, metadata["namespace"], name, {"status": {"phase": "Bound"}})
        key = (claim or pod)["metadata"]["uid"]
        return self._disks.setdefault(key, Disk())

    def _end(self, pod: Object) -> None:
        """Drain a terminating pod, and remove it once it is drained or its grace period is over."""
        uid, address = pod["metadata"]["uid"], _address(pod)
        process = self.sidecars.processes.get(address)
        steps = self._ending[uid] = self._ending.get(uid, 0) + 1
        if process is not None:
            process.draining = True
            cluster = self.sidecars.clusters.get(process.disk.cluster_id)
            owns = cluster.owned(process.disk.member_id) if cluster is not None else 0
            if process.disk.copied:
                owns = 0
            if owns and steps < _GRACE_STEPS:
                return
            self.partitions_lost += self.sidecars.stop(address)
        self.kube.remove(POD, pod["metadata"]["namespace"], pod["metadata"]["name"])

    def _serves(self, process: Process) -> bool:
        cluster = self.sidecars.clusters.get(process.disk.cluster_id)
        member = cluster.members.get(process.disk.member_id) if cluster is not None else None
        idle = process.frozen or process.disk.copied
        return member is not None and member.session != 0 and not idle

    def _set_ready(self, pod: Object, *, ready: bool) -> None:
        metadata = pod["metadata"]
        row = _condition("Ready", "True" if ready else "False")
        status = {**pod["status"], "conditions": [row]}
        self.kube.set_status(POD, metadata["namespace"], metadata["name"], status)

    def _free_claims(self) -> None:
        """Remove claims that no pod uses, if they are being deleted or were scaled away."""
        for claim in list(self.kube.all(CLAIM)):
            metadata = claim["metadata"]
            ordinal = names.ordinal(metadata["name"])
            cluster = metadata["labels"][names.CLUSTER_LABEL]
            namespace = metadata["namespace"]
            if self.kube.find(POD, namespace, names.pod(cluster, ordinal)) is not None:
                continue
            if "deletionTimestamp" in metadata or self._is_scaled_away(namespace, cluster, ordinal):
                self.kube.remove(CLAIM, namespace, metadata["name"])

    def _is_scaled_away(self, namespace: str, cluster: str, ordinal: int) -> bool:
        stateful_set = self.kube.find(STATEFUL_SET, namespace, cluster)
        if stateful_set is None:
            return False
        policy = stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy") or {}
        beyond: bool = ordinal >= stateful_set["spec"]["replicas"]
        return beyond and policy.get("whenScaled") == "Delete"

    def _forget_ended(self) -> None:
        """Stop the sidecars of pods that were force-deleted."""
        alive = {_address(pod) for pod in self.kube.all(POD)}
        for address in set(self.sidecars.processes) - alive:
            self.sidecars.stop(address)


def _node(name: str) -> Object:
    zone = {"topology.kubernetes.io/zone": f"zone-{name[-1]}"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": zone},
        "spec": {},
        "status": {"conditions": [_condition("Ready", "True")]},
    }


def _address(pod: Object) -> str:
    return f"{pod['status'].get('podIP', '')}:{names.ADMIN_PORT}"


def _condition(kind: str, status: str) -> dict[str, str]:
    return {"type": kind, "status": status}


def _is_ready(pod: Object) -> bool:
    return _condition("Ready", "True") in pod["status"].get("conditions", [])


def _is_owned(pod: Object, uid: str) -> bool:
    return any(owner["uid"] == uid for owner in pod["metadata"]["ownerReferences"])


def _revision(template: Any) -> str:
    text = json.dumps(template, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:10]
