"""Under each mock webhook, the operator stops writing, settles, and still reverts edits by hand.

The API server and the operator are real, and the pods are simulated. Each webhook has a namespace
with one cluster, and all of them run concurrently.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from datetime import datetime

import pytest

from parti_operator import names
from parti_operator.kube.api import CLAIM, EVENT, KINDS, PARTI_CLUSTER, POD, POD_MONITOR
from tests.kube.bare_operator import install, leading, path_of
from tests.kube.operator_objects import particluster
from tests.kube.simulated_pods import OPERATOR, run_pods
from tests.kube.testbed.api import condition
from tests.kube.testbed.commands import wait_for
from tests.kube.webhook_server import CHILDREN, serving, webhook
from tests.parti_operator.mock_webhooks import EDITS, SPEC, WEBHOOKS, pod_of, template

WAIT_S = 60.0
QUIET_S = 3.0  # an operator that has something to write does so at least once a second
NAMES = {
    "ConfigMap": names.config_map("orders"),
    "CronJob": names.backup_job("orders"),
    CLAIM.name: names.data_claim("orders", 0),
}
# With `backup` from the start, the first pod would look for backups, and then be evicted.
_AT_CREATION = {field: SPEC[field] for field in SPEC.keys() - {"backup"}}
_SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
POD_MONITORS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": f"{POD_MONITOR.plural}.{POD_MONITOR.group}"},
    "spec": {
        "group": POD_MONITOR.group,
        "scope": "Namespaced",
        "names": {"kind": POD_MONITOR.name, "plural": POD_MONITOR.plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": _SCHEMA}],
    },
}


class Row:
    """The cluster in the namespace of one webhook."""

    def __init__(self, plane, namespace):
        self.plane, self.namespace = plane, namespace

    def path(self, kind):
        return path_of(KINDS[kind], self.namespace, NAMES.get(kind, "orders"))

    def get(self, kind):
        return json.loads(self.plane.call("GET", self.path(kind)) or "{}")

    def items(self, kind):
        return json.loads(self.plane.call("GET", path_of(kind, self.namespace)))["items"]

    def content(self, kind):
        return _content(self.get(kind))

    def run_pods(self):
        run_pods(self.plane, self.namespace, list(WEBHOOKS).index(self.namespace))

    def writes(self):
        """Return the time and the resource of each write of a child by the operator."""
        lines = (self.plane.folder / "audit.log").read_text().split("\n")[:-1]
        own = (json.loads(line) for line in lines if f"/namespaces/{self.namespace}/" in line)
        return [
            (datetime.fromisoformat(each["requestReceivedTimestamp"]).timestamp(), resource)
            for each in own
            if each["verb"] in ("create", "patch")
            and (resource := each["objectRef"]["resource"]) in (*CHILDREN, "pods")
        ]

    def is_bootstrapped(self):
        self.run_pods()
        return "clusterID" in self.get(PARTI_CLUSTER.name).get("status", {})

    def is_settled(self):
        self.run_pods()
        cluster = self.get(PARTI_CLUSTER.name)
        if "status" not in cluster or not self.get("CronJob"):
            return False
        kinds = ("Ready", "Progressing", "Reconciling", "Degraded")
        return [condition(cluster, kind) for kind in kinds] == ["True", "False", "False", "False"]

    def wait_at_rest(self):
        wait_for(
            lambda: self.is_settled() and time.time() - self.writes()[-1][0] > QUIET_S,
            WAIT_S,
            "a settled cluster without writes",
            seen=lambda: f"{self.writes()[-10:]}\n{self.get(PARTI_CLUSTER.name).get('status')}",
        )

    def edit(self, kind, change):
        """Replace a child as `kubectl edit` does, and wait until it is as before."""
        before, edited = self.content(kind), self.get(kind)
        change(edited)
        stored = json.loads(self.plane.call("PUT", f"{self.path(kind)}?fieldManager=me", edited))
        assert _content(stored) != before, f"the webhook has undone the edit of the {kind}"
        wait_for(
            lambda: self.content(kind) == before,
            WAIT_S,
            f"the repair of the {kind}",
            poll_s=0.05,
            seen=lambda: f"{before}\n{self.content(kind)}",
        )


def _content(child):
    metadata = [child["metadata"].get(key) for key in ("labels", "annotations", "ownerReferences")]
    return child.get("spec"), child.get("data"), metadata


@pytest.fixture(scope="module")
def rows(control_plane):
    control_plane.kubectl.apply(POD_MONITORS)
    install(control_plane, *WEBHOOKS)
    found = {name: Row(control_plane, name) for name in WEBHOOKS}
    with serving(control_plane.folder) as client:
        control_plane.kubectl.apply(*(webhook(name, client, name) for name in WEBHOOKS))
        with leading(control_plane, OPERATOR, resyncs_often=False):
            for name in WEBHOOKS:
                cluster = particluster(control_plane.kubectl.within(name), **_AT_CREATION)
                control_plane.call("POST", path_of(PARTI_CLUSTER, name), cluster)
            for row in found.values():
                wait_for(lambda row=row: row.get("StatefulSet"), WAIT_S, "the StatefulSet")
                row.run_pods()
            for row in found.values():
                wait_for(row.is_bootstrapped, WAIT_S, "the bootstrap")
                later = {"spec": {"backup": SPEC["backup"]}}
                control_plane.call("PATCH", row.path(PARTI_CLUSTER.name), later)
            yield found


@pytest.fixture(params=WEBHOOKS)
def row(request, rows):
    return rows[request.param]


def test_the_cluster_settles_with_the_webhooks_changes(row):
    row.wait_at_rest()
    for kind in EDITS:
        stored = row.get(kind)
        mutated = deepcopy(stored)
        WEBHOOKS[row.namespace](mutated)
        assert _without_empty(mutated) == _without_empty(stored)
    assert "ChildRepaired" not in {each["reason"] for each in row.items(EVENT)}


def _without_empty(child):
    return json.loads(
        json.dumps(child), object_hook=lambda one: {k: v for k, v in one.items() if v}
    )


def test_edits_by_hand_are_reverted(row):
    def edit(kind):
        for change in EDITS[kind]:
            row.edit(kind, change)

    row.wait_at_rest()
    with ThreadPoolExecutor(len(EDITS)) as pool:
        list(pool.map(edit, EDITS.keys() - {"StatefulSet"}))
    edit("StatefulSet")  # last: until its status is current, other children keep their live ports
    row.run_pods()


def test_the_writes_end_again_and_no_pod_was_evicted(row):
    row.wait_at_rest()
    assert "pods" not in {resource for _, resource in row.writes()}
    assert not any("deletionTimestamp" in pod["metadata"] for pod in row.items(POD))


def test_the_log_names_only_children_that_a_webhook_makes_look_edited(control_plane, rows):
    for name in ("reorder", "add-metadata"):
        rows[name].wait_at_rest()
    lines = (control_plane.folder / "operator.log").read_text().split("\n")[:-1]
    kept = [json.loads(line) for line in lines if "changes of an admission webhook" in line]
    assert ("reorder", "StatefulSet orders") in {
        (each["namespace"], each["child"]) for each in kept
    }
    assert "add-metadata" not in {each["namespace"] for each in kept}


def test_a_rewritten_field_leaves_the_child_when_it_leaves_the_spec(rows):
    row = rows["add-rewrite-reorder"]
    for changed in (template("app:2"), {"spec": {"nodeSelector": None}}):
        before = row.get("StatefulSet")["spec"]["template"]
        row.plane.call("PATCH", row.path(PARTI_CLUSTER.name), {"spec": {"template": changed}})
        wait_for(
            lambda before=before: (
                row.run_pods() or row.get("StatefulSet")["spec"]["template"] != before
            ),
            WAIT_S,
            "the new template",
        )
    assert pod_of(row.get("StatefulSet"))["nodeSelector"] == {"arch": "amd64"}
