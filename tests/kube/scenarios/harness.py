"""The harness of the scenarios: one PartiCluster under load, with actions, queries and checks.

A scenario is a `with` block. It is timed until the cluster is healthy again, and every message sent
meanwhile is checked. The load keeps running between scenarios.
"""

import json
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader
from tests.kube.scenarios.notes import Notes, Part
from tests.kube.scenarios.objects import NAME, SIDECAR, notes_claim, parti_cluster
from tests.kube.scenarios.table import Row, Table
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import TestbedError, wait_for
from tests.kube.testbed.kubectl import Kubectl
from tests.kube.testbed.testbed import Node
from tests.process.history import Freeze
from tests.process.recorder import boottime_ns

WHOLE_DEADLINE_S = 120.0
SETTLED_DEADLINE_S = 45.0  # the message timeout is 30 s
POLL_S = 0.2
COPY_EVERY_S = 0.5
PODS_SELECTOR = f"parti.dev/cluster={NAME}"

Document = dict[str, Any]


class Harness:
    """A PartiCluster in a namespace of its own."""

    def __init__(
        self,
        cluster: Cluster,
        kubectl: Kubectl,
        api: Reader,
        images: Images,
        table: Table,
        folder: Path,
    ) -> None:
        self.cluster = cluster
        self.kubectl = kubectl
        self.images = images
        self.notes = Notes(folder)
        self._api = api
        self._table = table
        self._ended_at_once: set[str] = set()

    # --- actions

    def apply(self, image: str = "", **spec: Any) -> None:
        """Apply the notes claim and the PartiCluster, with `spec` merged into its spec."""
        cluster = parti_cluster(image or self.images.app, spec)
        self.kubectl.apply(notes_claim(), cluster)

    def change(self, **spec: Any) -> None:
        """Merge these fields into the PartiCluster's spec."""
        patch = json.dumps({"spec": spec})
        self.kubectl("patch", "particluster", NAME, "--type=merge", f"--patch={patch}")

    def scale(self, replicas: int) -> None:
        """Scale the cluster through the scale subresource."""
        self.kubectl("scale", f"particluster/{NAME}", f"--replicas={replicas}")

    def evict(self, pod: str) -> None:
        """Evict a pod as a node drain does; fails while the disruption budget is used up."""
        self.kubectl(*self._eviction(pod), given=_eviction(pod))

    def eviction_refused(self, pod: str) -> str:
        """Attempt an eviction that must be refused, and return the error."""
        return self.kubectl.refused(*self._eviction(pod), given=_eviction(pod))

    def _eviction(self, pod: str) -> tuple[str, ...]:
        path = f"{self._path('api/v1', 'pods', pod)}/eviction"
        return ("create", "--raw", path, "--filename=-")

    def kill_container(self, pod: Document, container: str, signal: str = "SIGKILL") -> None:
        """Send a signal to a container's first process, from its node."""
        ident = _container(pod, container)["containerID"].rpartition("//")[2]
        kill = ("ctr", "-n", "k8s.io", "tasks", "kill", "--signal", signal, ident)
        self.cluster.nodes().exec(pod["spec"]["nodeName"], *kill)

    @contextmanager
    def frozen(self, node: Node) -> Iterator[None]:
        """Freeze a node for the block, and record the freeze of its workers."""
        self._copy()
        workers = [
            self.notes.worker(pod) for pod in self._running() if self.node_of(pod) == node.name
        ]
        since_ns = boottime_ns()
        node.freeze()
        try:
            yield
        finally:
            node.thaw()
        self.notes.freezes += [Freeze(worker, since_ns, boottime_ns()) for worker in workers]

    # --- queries

    def resource(self) -> Document:
        """Return the PartiCluster."""
        return self._api.get(self._path("apis/parti.dev/v1alpha1", "particlusters", NAME))

    def status(self) -> Document:
        """Return the PartiCluster's status."""
        found: Document = self.resource().get("status", {})
        return found

    def child(self, api: str, plural: str, name: str) -> Document | None:
        """Return an object of the namespace, or None."""
        return self._api.find(self._path(api, plural, name))

    def pods(self) -> list[Document]:
        """Return the cluster's pods, sorted by name."""
        path = f"/api/v1/namespaces/{self.kubectl.namespace}/pods"
        found = self._api.items(path, PODS_SELECTOR)
        return sorted(found, key=lambda pod: str(pod["metadata"]["name"]))

    def senders(self) -> list[Document]:
        """Return the pods of other workloads that have an injected sender sidecar."""
        path = f"/api/v1/namespaces/{self.kubectl.namespace}/pods"
        return self._api.items(path, f"parti.dev/sender-of={NAME}")

    def pod(self, name: str) -> Document:
        """Return the named pod."""
        return self._api.get(self._path("api/v1", "pods", name))

    def uid(self, pod: str) -> str:
        """Return the pod's UID, which distinguishes it from a successor of the same name."""
        return str(self.pod(pod)["metadata"]["uid"])

    def claims(self) -> list[str]:
        """Return the names of the namespace's volume claims."""
        path = f"/api/v1/namespaces/{self.kubectl.namespace}/persistentvolumeclaims"
        return [str(claim["metadata"]["name"]) for claim in self._api.items(path)]

    def restarts(self, pod: str, container: str) -> int:
        """Return a container's restart count."""
        return int(_container(self.pod(pod), container)["restartCount"])

    def processes(self) -> set[str]:
        """Return the ids of all containers; a restarted container gets a new id."""
        return {
            str(container.get("containerID", ""))
            for pod in self.pods()
            for container in _containers(pod)
        }

    def node_of(self, pod: str) -> str:
        """Return the name of the pod's node."""
        return str(self.pod(pod)["spec"]["nodeName"])

    def owners(self, pod: str) -> set[str]:
        """Return the owner names in a pod's partition table; "" stands for free partitions."""
        command = ("parti", "partitions", "--output=json")
        said = json.loads(self.kubectl.exec(pod, *command, container=SIDECAR))
        return {str(row["owner_name"] or "") for row in said["partitions"]}

    def leader(self) -> str:
        """Return the name of the leader's pod."""
        return str(self.status().get("leader", ""))

    def _path(self, api: str, plural: str, name: str) -> str:
        return f"/{api}/namespaces/{self.kubectl.namespace}/{plural}/{name}"

    # --- waiting

    def wait_whole(self, deadline_s: float = WHOLE_DEADLINE_S) -> None:
        """Wait until the cluster matches its spec and no partition is moving."""
        wait_for(lambda: not self._lacks(), deadline_s, "the cluster to be whole", seen=self.said)

    def wait(self, what: str, condition: Callable[[], Any], deadline_s: float = 60.0) -> None:
        """Wait until a condition holds; on timeout, fail with the cluster's state."""
        wait_for(condition, deadline_s, what, poll_s=POLL_S, seen=self.said)

    def wait_replaced(self, pod: str, before: str) -> None:
        """Wait until the pod exists with a UID other than `before`."""
        path = self._path("api/v1", "pods", pod)

        def replaced() -> bool:
            found = self._api.find(path)
            return found is not None and found["metadata"]["uid"] != before

        self.wait(f"a successor of {pod}", replaced)

    def wait_owned_without(self, node: str) -> None:
        """Wait until members on other nodes own all partitions."""
        others = {pod for pod in self._running() if self.node_of(pod) != node}
        asked = min(others)
        self.wait(f"others than {node} to own all", lambda: self.owners(asked) <= others)

    def _lacks(self) -> str:
        """Return the first unmet requirement, or "" if the cluster is healthy."""
        try:
            resource, pods = self.resource(), self.pods()
        except TestbedError as error:
            return str(error)
        return lacks(resource, pods)

    def said(self) -> str:
        """Return the cluster's status, conditions and pods, for a failure report."""
        try:
            resource = self.resource()
            shown = {key: resource.get("status", {}).get(key) for key in _SHOWN}
            conditions = [
                f"{row['type']}={row['status']} {row['reason']} {row['message']}"
                for row in resource.get("status", {}).get("conditions", [])
            ]
            lines = [f"lacks: {self._lacks()}", str(shown), *conditions]
            return "\n".join([*lines, self.kubectl("get", "pods", "-o", "wide")])
        except TestbedError as error:
            return str(error)

    # --- checking

    @contextmanager
    def scenario(self, title: str, *, graceful: bool) -> Iterator[None]:
        """Run the block, wait until the cluster is healthy, and check the messages sent meanwhile.

        No partition may have two owners. If `graceful`, no message may fail either.
        """
        begun_ns, begun_s = boottime_ns(), time.monotonic()
        yield
        self.wait_whole()
        self._wait_served()
        seconds = time.monotonic() - begun_s
        part = self._judged(begun_ns)
        unsettled = self._new_unsettled()
        self._table.add(
            Row(
                scenario=title,
                seconds=round(seconds, 1),
                sent=part.sent,
                failed=dict(part.failed),
                longest_pause_ms=part.pause_ms,
                executions=part.executions,
                double_owners=part.doubles,
            )
        )
        assert not part.faults, "\n".join(part.faults)
        assert part.sent > 0, "nothing was sent"
        if graceful:
            assert not part.failed, f"{part.failed} of {part.sent} failed"
            assert not unsettled, f"ended before all they had sent was settled: {unsettled}"

    def _wait_served(self) -> None:
        """Wait until every sender has a new acknowledged message, since the status may be stale."""
        since_ns = boottime_ns()

        def unserved() -> list[str]:
            self._copy()
            pods = self._running()
            return [
                pod for pod in pods if not self.notes.is_served(self.notes.sender(pod), since_ns)
            ]

        wait_for(
            lambda: not unserved(),
            SETTLED_DEADLINE_S,
            "every load to be served",
            poll_s=COPY_EVERY_S,
            seen=self.said,
        )

    def _judged(self, begun_ns: int) -> Part:
        ended_ns = boottime_ns()
        self._copy_settled(ended_ns)
        return self.notes.part(begun_ns, ended_ns)

    def _new_unsettled(self) -> set[str]:
        """Return the senders that exited with unsettled messages since the last call."""
        ended = self.notes.ended_at_once(map(self.notes.sender, self._running()))
        new = ended - self._ended_at_once
        self._ended_at_once |= new
        return new

    def _running(self) -> list[str]:
        return [str(pod["metadata"]["name"]) for pod in (*self.pods(), *self.senders())]

    def _copy(self) -> None:
        """Copy the notes through the first pod that works: a pod's node may just have restarted."""
        failure = TestbedError("there is no pod to read the notes through")
        for pod in self._running():
            try:
                return self.notes.fetch(self.kubectl, pod)
            except TestbedError as error:
                failure = error
        raise failure

    def _copy_settled(self, until_ns: int) -> None:
        """Copy until every running sender has the outcome of all messages sent until `until_ns`."""
        pods = self._running()

        def unsettled() -> list[str]:
            self._copy()
            senders = {pod: self.notes.sender(pod) for pod in pods}
            return [
                f"{pod}: {sender}"
                for pod, sender in senders.items()
                if not self.notes.is_settled(sender, until_ns)
            ]

        wait_for(
            lambda: not unsettled(),
            SETTLED_DEADLINE_S,
            "every message's outcome",
            poll_s=COPY_EVERY_S,
            seen=lambda: str(unsettled()),
        )


def is_ending(pod: Document) -> bool:
    """Return whether the pod is terminating."""
    return "deletionTimestamp" in pod["metadata"]


def _container(pod: Document, name: str) -> Document:
    """Return the status of the named container."""
    [found] = [each for each in _containers(pod) if each["name"] == name]
    return found


def _containers(pod: Document) -> list[Document]:
    """Return the statuses of all containers, including the sidecar, an init container."""
    status = pod["status"]
    return [*status.get("initContainerStatuses", []), *status.get("containerStatuses", [])]


def _eviction(pod: str) -> str:
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    return json.dumps(body)


_SHOWN = ("phase", "ready", "leader", "members", "partitions", "scaling", "roll")


def lacks(resource: Mapping[str, Any], pods: list[Document]) -> str:
    """Return the first unmet requirement for a healthy, settled PartiCluster, or ""."""
    want, generation = resource["spec"]["replicas"], resource["metadata"]["generation"]
    status = resource.get("status", {})
    partitions = status.get("partitions", {})
    owned = [member["partitions"] for member in status.get("members", [])]
    well = [pod for pod in pods if condition(pod, "Ready") == "True"]
    even = max(owned, default=0) - min(owned, default=0) <= 1
    checks = {
        "a look at the spec": status.get("observedGeneration") == generation,
        f"phase Ready: {status.get('phase')}": status.get("phase") == "Ready",
        "condition Ready": condition(dict(resource), "Ready") == "True",
        "rest": condition(dict(resource), "Progressing") == "False",
        f"{want} pods: {len(pods)}": len(pods) == want == status.get("replicas"),
        f"{want} ready pods": len(well) == want == status.get("readyReplicas"),
        "no ending pod": not any(map(is_ending, pods)),
        f"{want} members": len(status.get("members", [])) == want,
        "a leader": any(row["leader"] for row in status.get("members", [])),
        "owners": partitions.get("owned") == resource["spec"]["partitions"],
        "no moves": partitions.get("moving") == 0,
        f"balance: {owned}": even or "items" in resource["spec"],  # items are placed by weight
    }
    return next((what for what, holds in checks.items() if not holds), "")
