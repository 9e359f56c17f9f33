"""Client pods that print one line for each request's outcome, and a wait for a rollout."""

from collections import Counter

from parti_operator import names
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import NAME, Document, container
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.kubectl import Kubectl

DEADLINE_S = 300.0
# Members that share few processors with their whole Kubernetes must not lose leases or elections.
PATIENT: Document = {
    "lease": {"ttl": "10s"},
    "sidecar": {
        "env": [
            {"name": "PARTI_HEARTBEAT_MS", "value": "500"},
            {"name": "PARTI_ELECTION_MS", "value": "3000"},
        ],
    },
}


def plain_pod(name: str, image: str, *arguments: str, sends: bool = False) -> Document:
    """Return a pod that runs a module of tests/kube/app, with a sender if it `sends`."""
    security = {
        "runAsNonRoot": True,
        "fsGroup": 65_532,
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    annotations = {names.SEND_TO_ANNOTATION: NAME} if sends else {}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}, "annotations": annotations},
        "spec": {"containers": [container(name, image, *arguments)], "securityContext": security},
    }


def outcomes(kubectl: Kubectl, pod: str) -> Counter[str]:
    """Count the lines that a client pod has printed."""
    return Counter(kubectl("logs", pod, f"--container={pod}").splitlines())


def start_client(kubectl: Kubectl, pod: Document) -> None:
    """Create a client pod, and wait for its first requests."""
    name = pod["metadata"]["name"]
    kubectl.apply(pod)
    ready = ("--for=condition=Ready", f"--timeout={DEADLINE_S:.0f}s")
    kubectl("wait", f"pod/{name}", *ready, deadline_s=DEADLINE_S + 10)
    wait_for(lambda: outcomes(kubectl, name).total() > 20, DEADLINE_S, "requests", poll_s=1.0)


def assert_all_succeed(kubectl: Kubectl, pod: str) -> int:
    """Wait for further requests, assert that none has ever failed, and return their number."""
    before = outcomes(kubectl, pod).total()
    wait_for(lambda: outcomes(kubectl, pod).total() > before + 100, 120.0, "requests", poll_s=1.0)
    counted = outcomes(kubectl, pod)
    assert set(counted) == {"ok"}, counted
    return counted["ok"]


def assert_resumed(kubectl: Kubectl, pod: str) -> int:
    """Assert that the pod's streams were cut, all go on, and have lost nothing; return the cuts."""
    before = outcomes(kubectl, pod)
    streams = {line for line in before if line.startswith("ok ")}
    assert set(before) == {*streams, "reconnected"}, before
    wait_for(lambda: streams <= set(outcomes(kubectl, pod) - before), 120.0, "events", poll_s=1.0)
    counted = outcomes(kubectl, pod)
    assert set(counted) == set(before), counted
    return counted["reconnected"]


def roll(harness: Harness, deadline_s: float = DEADLINE_S) -> None:
    """Replace every pod by a change of the template, and wait until the cluster has settled."""
    before = {pod["metadata"]["uid"] for pod in harness.pods()}
    generation = str(harness.resource()["metadata"]["generation"])
    harness.change(template={"metadata": {"annotations": {"example.com/roll": generation}}})
    harness.wait_whole(deadline_s)
    assert not before & {pod["metadata"]["uid"] for pod in harness.pods()}
