"""With default settings, neither a recreated namespace nor a scale to 0 loses a cluster's state."""

import json

import pytest

from parti_operator import names
from tests.kube.scenarios.bucket import endpoint
from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.objects import NAME, SIDECAR, container, parti_cluster
from tests.support.s3 import BUCKET, s3_variables

# pytest finds these by their names.
__all__ = ["endpoint"]

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
PLACE = {"url": f"s3://{BUCKET}/recreated/{NAME}", "secretName": "bucket"}


def idle_cluster(harness, **spec):
    worker = container("app", harness.images.app, "tests.kube.app.releases", "one")
    return parti_cluster("", {"template": {"spec": {"containers": [worker]}}, **PATIENT, **spec})


def kv(harness, *arguments):
    return harness.kubectl.exec(f"{NAME}-0", "parti", "kv", *arguments, container=SIDECAR).strip()


def test_a_recreated_namespace_is_refused_beside_its_backups_until_it_restores(harness, endpoint):
    kubectl, labels = harness.kubectl, {"pod-security.kubernetes.io/enforce": "restricted"}
    namespace = {"name": kubectl.namespace, "labels": labels}
    secret = {"metadata": {"name": "bucket"}, "stringData": s3_variables(endpoint)}
    manifests = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": namespace},
        {"apiVersion": "v1", "kind": "Secret", **secret},
        idle_cluster(harness, replicas=1, backup={"schedule": "@yearly", **PLACE}),
    ]

    def wait_started():
        harness.wait("the bootstrap", lambda: "clusterID" in harness.status(), DEADLINE_S)
        harness.wait("the roll", lambda: PLACE["url"] not in str(harness.pods()), DEADLINE_S)
        harness.wait_whole(DEADLINE_S)

    kubectl.apply(*manifests)
    wait_started()
    kv(harness, "put", "shop/currency", "EUR")
    kubectl("create", "job", "now", f"--from=cronjob/{names.backup_job(NAME)}")
    done = ("wait", "job/now", "--for=condition=Complete", f"--timeout={DEADLINE_S:.0f}s")
    kubectl(*done, deadline_s=DEADLINE_S)

    kubectl("delete", "namespace", kubectl.namespace, deadline_s=DEADLINE_S)
    kubectl.apply(*manifests)
    harness.wait("the refusal", lambda: "set spec.restore" in str(harness.status()), DEADLINE_S)
    assert "clusterID" not in harness.status()

    harness.change(restore=PLACE)
    wait_started()
    assert kv(harness, "get", "shop/currency") == "EUR"


def test_a_scale_to_0_during_a_scale_down_keeps_the_members_volumes(second_harness):
    harness, kubectl = second_harness, second_harness.kubectl

    def claims():
        kept = (c["metadata"] for c in kubectl.items("pvc"))
        return {each["name"]: each["uid"] for each in kept if "deletionTimestamp" not in each}

    def set_finalizers(*finalizers):
        patch = json.dumps({"metadata": {"finalizers": finalizers}})
        kubectl("patch", "pod", f"{NAME}-3", "--type=merge", f"--patch={patch}")

    kubectl.apply(idle_cluster(harness, replicas=4))
    harness.wait_whole(DEADLINE_S)
    kv(harness, "put", "shop/currency", "EUR")
    staying = claims()
    del staying[names.data_claim(NAME, 3)]

    set_finalizers("example.com/slow-stop")  # the scale-down lasts as long as this pod exists
    try:
        harness.scale(3)
        harness.wait(
            "the last step",
            lambda: kubectl.json("statefulset", NAME)["spec"]["replicas"] == 3,
            DEADLINE_S,
        )
        harness.change(paused=True)
        kubectl("wait", f"particluster/{NAME}", "--for=condition=Paused")
        kubectl("scale", f"statefulset/{NAME}", "--replicas=0")
        harness.wait("the sleep", lambda: len(harness.pods()) == 1, DEADLINE_S)
    finally:
        set_finalizers()
    harness.wait("no pod", lambda: not harness.pods(), DEADLINE_S)
    assert staying.items() <= claims().items()

    harness.change(paused=False)
    harness.wait_whole(DEADLINE_S)
    assert kv(harness, "get", "shop/currency") == "EUR"
    harness.wait("the end of the removed member's claim", lambda: claims() == staying)
