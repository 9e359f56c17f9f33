"""A release fails only when a Deployment's would be in trouble too, and a stuck pod gets a remedy.

The pods' statuses are those that a kubelet and a scheduler write.
"""

import asyncio

import pytest

from parti_operator.kube.api import CLAIM, POD
from parti_operator.plan.model.timestamps import as_text
from tests.parti_operator.kstatus import verdict
from tests.parti_operator.memory_harness import MemoryHarness
from tests.parti_operator.rig import Rig, wall_ms

NO_SECRET = {"reason": "CreateContainerConfigError", "message": 'secret "keys" not found'}
NO_KEY = {**NO_SECRET, "message": "couldn't find key url in Secret shop/keys"}
ROOT = {**NO_SECRET, "message": "container has runAsNonRoot and image will run as root"}
NO_IMAGE = {"reason": "ErrImagePull", "message": "not found"}
CRASH = {"reason": "CrashLoopBackOff"}
NEVER = 10_000


class Kubelets(MemoryHarness):
    """Once `life` is set, the application of the next pod waits, starts and becomes ready."""

    life = None  # why and how long it waits, then the seconds until it has started, and is ready
    slow = None  # that pod's UID, and the time of its start

    def _start(self, pod):
        super()._start(pod)
        if self.life and not self.slow:
            self.slow = pod["metadata"]["uid"], wall_ms()

    def _set_ready(self, pod, *, ready):
        if not self.slow or self.slow[0] != pod["metadata"]["uid"]:
            super()._set_ready(pod, ready=ready)
            return
        (waiting, waits_s, started_s, ready_s), begun_ms = self.life, self.slow[1]
        launched_ms = begun_ms + waits_s * 1000
        age_s = (wall_ms() - launched_ms) / 1000
        state = {"running": {"startedAt": as_text(launched_ms)}}
        app = {"name": "app", "started": age_s >= started_s}
        app["state"] = state if age_s >= 0 else {"waiting": waiting}
        row = {"type": "Ready", "status": str(ready and age_s >= ready_s)}
        status = {
            "startTime": as_text(begun_ms),
            "conditions": [row],
            "containerStatuses": [app],
        }
        self.kube.set_status(POD, "shop", pod["metadata"]["name"], {**pod["status"], **status})


class SlowRig(Rig):
    new_harness = Kubelets


def startup(seconds):
    return {"startupProbe": {"failureThreshold": seconds // 10}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("probes", "life", "fails_after_s"),
    [
        (startup(300), (None, 0, 125, 128), None),
        (startup(600), (None, 0, 590, 593), None),
        ({"readinessProbe": {"initialDelaySeconds": 180}}, (None, 0, 0, 185), None),
        ({"livenessProbe": {"initialDelaySeconds": 180}}, (None, 0, 0, 170), None),
        ({}, (NO_SECRET, 70, 0, 3), None),
        ({}, (NO_KEY, 70, 0, 3), None),
        ({}, (NO_IMAGE, 70, 0, 3), None),
        ({}, (None, 0, 0, NEVER), 120),
        (startup(60), (None, 0, 5, NEVER), 180),
        (startup(60), (None, 0, NEVER, NEVER), 360),
        ({}, (NO_SECRET, NEVER, 0, 0), 120),
        ({}, (NO_IMAGE, NEVER, 0, 0), 120),
        (startup(600), (ROOT, NEVER, 0, 0), 0),
        (startup(600), (CRASH, NEVER, 0, 0), 0),
    ],
)
def test_a_release_gets_the_time_of_its_probes_and_for_what_it_awaits(probes, life, fails_after_s):
    rig = SlowRig()

    async def script():
        await rig.operator()
        rig.create()
        await rig.until(lambda: verdict(rig.cluster()) == "Current", "deployed")
        rig.harness.life = life
        rig.change(template={"spec": {"containers": [{"name": "app", "image": "a:2", **probes}]}})
        await rig.until(lambda: rig.harness.slow, "started")
        took_s = await rig.until(lambda: verdict(rig.cluster()) != "InProgress", "judged", 700)
        assert verdict(rig.cluster()) == ("Current" if fails_after_s is None else "Failed")
        assert fails_after_s is None or took_s == pytest.approx(fails_after_s, abs=4)

    rig.play(script)


def unschedulable(message):
    row = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    return {"conditions": [{**row, "message": f"0/2 nodes are available: {message}"}]}


def waiting(container, reason, **last):
    state = {"state": {"waiting": {"reason": reason}}, "lastState": last}
    return {"initContainerStatuses": [{"name": container, **state}]}


def overruled(**why):
    """Return the status of a pod that is unready although its containers are ready."""
    rows = [{"type": "Ready", "status": "False", **why}]
    rows.append({"type": "ContainersReady", "status": "True"})
    state = {"running": {"startedAt": "2026-01-01T00:00:00Z"}}
    app = {"name": "app", "started": True, "state": state}
    return {"conditions": rows, "containerStatuses": [app]}


DELETION = "delete pvc/parti-data-orders-2 pod/orders-2"
DRIVER = {"volume.kubernetes.io/storage-provisioner": "ebs.csi.aws.com"}
KILLED = {"exitCode": 137, "reason": "OOMKilled"}


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("node", "status", "claim_notes", "remedy"),
    [
        ("", {}, DRIVER, "its driver ebs.csi.aws.com is installed"),
        ("", {}, None, "schedulerName"),
        ("", unschedulable("2 node(s) had volume node affinity conflict."), None, DELETION),
        ("", unschedulable("2 didn't match PersistentVolume's node affinity."), None, DELETION),
        ("", unschedulable("2 Insufficient memory."), None, "lower the requests"),
        ("", unschedulable("2 node(s) had untolerated taint {a: b}."), None, "tolerations"),
        ("", unschedulable("2 node(s) didn't have free ports."), None, "add a node"),
        ("node-3", waiting("parti-sidecar", "ErrImagePull"), None, "sidecarImage"),
        (
            "node-3",
            waiting("parti-sidecar", "CrashLoopBackOff", terminated=KILLED),
            None,
            "memory limit in sidecar.resources",
        ),
        ("node-3", overruled(), None, "out-of-service"),
        ("node-3", overruled(reason="ReadinessGatesNotReady"), None, "readinessGates"),
    ],
)
def test_a_stuck_pod_gets_its_remedy_in_two_minutes(node, status, claim_notes, remedy):
    """The operator may not read nodes, as with the chart's defaults."""
    rig = Rig()

    async def script():
        run = await rig.operator()
        run.reconciler._observer._reads_nodes = False
        rig.create(storage={"className": "gp2"})
        await rig.until(lambda: verdict(rig.cluster()) == "Current", "deployed")
        await asyncio.sleep(30)
        rig.harness.step = rig.sidecars.step
        pod = rig.kube.find(POD, "shop", "orders-2")
        rig.sidecars.stop(f"{pod['status']['podIP']}:5102")
        rig.kube.remove(POD, "shop", "orders-2")
        metadata = {**pod["metadata"], "creationTimestamp": as_text(wall_ms())}
        rig.kube.put({**pod, "metadata": metadata, "spec": {"nodeName": node}, "status": status})
        if claim_notes:
            pending = {"metadata": {"annotations": claim_notes}, "status": {"phase": "Pending"}}
            rig.kube.edit(CLAIM, "shop", "parti-data-orders-2", pending)
        await rig.until(lambda: remedy in str(rig.status()["conditions"]), "advised", 126)

    rig.play(script)
