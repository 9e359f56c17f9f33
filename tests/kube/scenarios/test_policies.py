"""A company's platform: a webhook reorders and relabels children, and a policy demands a label."""

import json

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.objects import NAME, container, notes_claim, parti_cluster
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import TestbedError, wait_for
from tests.kube.testbed.layout import HUB, Folders
from tests.kube.webhook_server import label_policy, serving, webhook

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(900)]
CHILDREN = "statefulset,cronjob,service,configmap,secret,pdb,networkpolicy,pvc"
MIGRATION_S = 8


@pytest.fixture(scope="module", autouse=True)
def platform(cluster, harness):
    namespace, testbed = harness.kubectl.namespace, cluster.nodes()
    harness.kubectl.apply(notes_claim())
    harness.kubectl("label", "pvc", "notes", "team=platform")
    pki = Folders(cluster.kubeconfig.parent).certificates
    with serving(pki, testbed.exec_command(HUB)) as client:
        rules = [webhook(namespace, client, "reorder", "rewrite-labels")]
        rules += label_policy(namespace, "team")
        cluster.kubectl.apply(*rules)
        try:
            wait_for(lambda: is_enforced(harness), DEADLINE_S, "the policy")
            yield
        finally:
            for rule in rules:
                cluster.kubectl("delete", rule["kind"], namespace)


def is_enforced(harness):
    try:
        harness.kubectl("create", "configmap", "unlabelled", "--dry-run=server")
    except TestbedError as error:
        return "label team is required" in str(error)
    return False


def template(image):
    migration = container("migrate", image)
    migration["command"] = ["python", "-c", f"import time; time.sleep({MIGRATION_S})"]
    pod = parti_cluster(image, {})["spec"]["template"]["spec"]
    return {"spec": {**pod, "initContainers": [migration]}}


def labels(harness, key):
    children = harness.kubectl.items(CHILDREN, f"--selector={names.CLUSTER_LABEL}={NAME}")
    assert len({each["kind"] for each in children}) == len(CHILDREN.split(","))
    return {each["metadata"]["labels"].get(key) for each in children}


def test_the_cluster_starts_once_it_has_the_label(harness):
    backup = {"schedule": "@yearly", "claimName": "notes"}
    spec = {"backup": backup, "networkPolicy": {"enabled": True}, **PATIENT}
    harness.apply(template=template(harness.images.app), **spec)
    harness.wait("the rejection", lambda: "label team is required" in json.dumps(harness.status()))
    harness.change(commonMetadata={"labels": {"team": "shop", "stage": "trial"}})
    harness.wait("the migration", lambda: "-c migrate" in json.dumps(harness.status()), DEADLINE_S)
    harness.wait_whole(DEADLINE_S)
    assert {pod["spec"]["initContainers"][0]["name"] for pod in harness.pods()} == {"migrate"}


def test_a_release_a_scale_up_and_a_split_end(harness):
    with harness.scenario("a release under a webhook and a policy", graceful=True):
        harness.change(template=template(harness.images.app_next))
        harness.wait_whole(DEADLINE_S)
    images = {pod["spec"]["containers"][0]["image"] for pod in harness.pods()}
    assert images == {harness.images.app_next}
    before = harness.processes()
    with harness.scenario("a scale-up under a webhook and a policy", graceful=True):
        harness.scale(4)
    with harness.scenario("a split under a webhook and a policy", graceful=True):
        harness.change(partitions=128)
    assert before < harness.processes()
    assert condition(harness.resource(), "Reconciling") == "False"
    assert not harness.kubectl.items("events", "--field-selector=reason=ChildRepaired")


def test_other_labels_reach_all_children_and_jobs_and_replace_no_pod(harness):
    before = harness.processes()
    with harness.scenario("other common labels", graceful=True):
        harness.change(commonMetadata={"labels": {"team": "web", "stage": None}})
        harness.wait("the new label", lambda: labels(harness, "team") == {"web"})
    assert (labels(harness, "stage"), harness.processes()) == ({None}, before)
    source = f"--from=cronjob/{names.backup_job(NAME)}"
    job = harness.kubectl("create", "job", "now", source, "--dry-run=server", "--output=json")
    assert json.loads(job)["metadata"]["labels"]["team"] == "web"


def test_a_recreated_stateful_set_gives_new_claims_the_label_and_replaces_no_pod(harness):
    before, old = harness.processes(), harness.kubectl.json("statefulset", NAME)["metadata"]["uid"]
    with harness.scenario("the StatefulSet is recreated", graceful=True):
        harness.kubectl("delete", "statefulset", NAME, "--cascade=orphan")
        harness.wait("the StatefulSet", lambda: harness.child("apis/apps/v1", "statefulsets", NAME))
    pods = harness.kubectl.json("statefulset", NAME)
    [claim] = pods["spec"]["volumeClaimTemplates"]
    assert pods["metadata"]["uid"] != old
    assert (claim["metadata"]["labels"]["team"], harness.processes()) == ("web", before)
