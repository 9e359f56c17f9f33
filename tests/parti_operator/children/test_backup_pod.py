"""The backup job's pod can be given what a restricted Kubernetes cluster demands."""

import pytest

from parti_operator import names
from parti_operator.children import backup_job, pod_template
from parti_operator.spec import InvalidSpecError
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kubernetes_schemas import validate

TERM = {"matchExpressions": [{"key": "pool", "operator": "Exists"}]}
NODES = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [TERM]}}
APART = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}
CA = {"name": "ca", "configMap": {"name": "ca"}}
TEMPLATE = {
    "metadata": {"labels": {"app": "orders"}},
    "spec": {
        "containers": [{"name": "app", "image": "a"}],
        "priorityClassName": "high",
        "affinity": {"nodeAffinity": NODES, "podAntiAffinity": APART},
        "volumes": [CA, {"name": "cache", "emptyDir": {}}],
    },
}


def job_pod(**backup):
    cluster = cluster_spec(
        template=TEMPLATE, backup={"schedule": "@daily", "url": "s3://b", **backup}
    )
    job = backup_job(cluster, cluster.backup, "")
    validate(job)
    return job["spec"]["jobTemplate"]["spec"]["template"]


def test_the_job_inherits_priority_and_nodes_but_not_what_selects_members():
    pod = job_pod()
    assert pod["spec"]["priorityClassName"] == "high"
    assert pod["spec"]["affinity"] == {"nodeAffinity": NODES}
    assert (pod["metadata"], pod["spec"]["volumes"]) == (
        {"labels": {names.BACKUP_LABEL: "orders"}},
        [],
    )


def test_the_job_inherits_the_label_of_azures_workload_identity(monkeypatch):
    monkeypatch.setitem(TEMPLATE["metadata"]["labels"], "azure.workload.identity/use", "true")
    assert job_pod()["metadata"]["labels"]["azure.workload.identity/use"] == "true"


def test_the_job_gets_its_own_fields():
    mount = {"name": "ca", "mountPath": "/ca"}
    pod = job_pod(
        resources={"limits": {"cpu": 0.5}},
        labels={"team": "shop"},
        annotations={"cost": "7"},
        affinity={},
        volumeMounts=[mount],
    )
    [container] = pod["spec"]["containers"]
    assert container["resources"] == {
        "requests": {"cpu": "100m", "memory": "128Mi"},
        "limits": {"cpu": "0.5", "memory": "512Mi"},
    }
    assert (container["volumeMounts"], pod["spec"]["volumes"]) == ([mount], [CA])
    assert (pod["metadata"]["labels"]["team"], pod["metadata"]["annotations"]) == (
        "shop",
        {"cost": "7"},
    )
    assert "affinity" not in pod["spec"]


def test_the_members_label_is_refused():
    with pytest.raises(InvalidSpecError, match=r"spec\.backup\.labels"):
        job_pod(labels={names.CLUSTER_LABEL: "orders"})


def test_the_kubelet_expands_the_urls_of_backup_and_restore_from_the_same_variables():
    place = {"url": "s3://backups/$(STAGE)/$$", "secretName": "bucket"}
    own = {"env": [{"name": "STAGE", "value": "unknown to the job"}]}
    cluster = cluster_spec(backup={"schedule": "0 3 * * *", **place}, restore=place, sidecar=own)
    job = backup_job(cluster, cluster.backup, "")["spec"]["jobTemplate"]["spec"]["template"]
    [saver], [sidecar] = job["spec"]["containers"], pod_template(cluster)["spec"]["initContainers"]
    assert place["url"] in saver["command"]
    assert sidecar["env"][0] == {"name": "PARTI_RESTORE", "value": place["url"]}
    assert (saver["envFrom"], saver.get("env")) == (sidecar["envFrom"], None)
