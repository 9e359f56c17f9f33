"""One cluster of entities is restored in each way that docs/on-call/restore.md describes.

The S3 server and the entities' PostgreSQL run outside Kubernetes, so they outlive the namespace.
A feed needs another worker, so test_backup.py has its own cluster.
"""

import json
import time

import pytest
import yaml

from parti_common.backups import locations
from tests.kube.scenarios.bucket import endpoint
from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.console import Pasted
from tests.kube.scenarios.counters import entities, url_secret
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.objects import NAME, SIDECAR, container, parti_cluster
from tests.manual.pages import DOCS, blocks
from tests.support.s3 import s3_variables

# pytest finds these by their names.
__all__ = ["endpoint"]

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(1200)]
KEYS = ("alice", "bob", "carol")
PODS = 5
LATE_S = 30.0  # in which every worker refuses partitions, and the leader moves them on
ADOPTED_S = 60.0


def secret(name, values):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}


@pytest.fixture
def manifests(harness, endpoint, counter_image, database):
    """What a user keeps in Git, with the page's `backup` and `restore`."""
    documented = yaml.safe_load(blocks(DOCS / "run/backups.md", "yaml")[0])["spec"]
    documented["backup"]["schedule"] = "* * * * *"
    spec = {
        "replicas": PODS,
        "partitions": 16,
        "template": {"spec": {"containers": [container("app", counter_image)]}},
        "http": {"port": 8080},
        "entities": entities(),
        "timeouts": {"failure": "7m"},
    }
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    metadata = {"name": harness.kubectl.namespace, "labels": labels}
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata},
        url_secret(),
        secret(documented["backup"]["secretName"], s3_variables(endpoint)),
        parti_cluster("", spec | PATIENT | documented),
    ]


def parti(harness, *command):
    return harness.kubectl.exec(f"{NAME}-0", "parti", *command, container=SIDECAR)


def contents(harness):
    items = parti(harness, "items", "list", "regions", "--output=json").splitlines()
    weights = [(row["name"], row["weight"]) for row in map(json.loads, items)]
    return parti(harness, "kv", "list", "shop/", "--output=json"), weights


def add_to_counters(harness):
    call = ("entities", "call", "--timeout=25", "Counter")
    return [int(parti(harness, *call, key, "add", str(step))) for step, key in enumerate(KEYS, 1)]


def newest_backup(url):
    return None if locations.is_empty(url) else locations.read(url)


def shell(harness, folder, command):
    return paste(Pasted(f"{command} -n {harness.kubectl.namespace}", ()), harness.kubectl, folder)


def release_with_helm(harness, folder, spec):
    (folder / "shop/templates").mkdir(parents=True, exist_ok=True)
    (folder / "shop/Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (folder / "shop/templates/cluster.yaml").write_text(yaml.safe_dump(parti_cluster("", spec)))
    shell(harness, folder, "helm upgrade --install shop ./shop")
    harness.wait_whole(DEADLINE_S)


def restore_a_file_and_adopt_late(harness, folder):
    """Return the seconds from `adopt` until every pod owns partitions again."""
    former = harness.status()["clusterID"]
    shell(harness, folder, f"kubectl parti backup {NAME} saved.backup")
    assert "all checks pass" in shell(
        harness, folder, f"kubectl parti restore {NAME} saved.backup --dry-run"
    )
    assert harness.status()["clusterID"] == former
    shell(harness, folder, f"kubectl parti restore {NAME} saved.backup --yes")

    def is_refused():
        return "belongs to cluster" in str(harness.status()["conditions"])

    harness.wait("all pods", lambda: harness.status()["ready"] == f"{PODS}/{PODS}", DEADLINE_S)
    harness.wait("the refusal", is_refused, DEADLINE_S)
    late_s = time.monotonic() + LATE_S
    harness.wait("a late moment", lambda: time.monotonic() >= late_s)
    shell(harness, folder, f"kubectl parti entities {NAME} adopt")
    adopted_s = time.monotonic()

    def all_own():
        owned = [row["partitions"] for row in harness.status()["members"]]
        return len(owned) == PODS and all(owned) and not is_refused()

    harness.wait("partitions at every pod", all_own, ADOPTED_S)
    return round(time.monotonic() - adopted_s)


def test_a_file_the_same_manifests_and_a_chosen_backup_restore_the_cluster(
    harness, manifests, tmp_path, record_property
):
    def plugin(arguments):
        return shell(harness, tmp_path, f"kubectl parti {arguments}")

    def adopt(former_id):
        harness.wait(
            "a new id",
            lambda: harness.status().get("clusterID", former_id) != former_id,
            DEADLINE_S,
        )
        assert harness.status()["clusterID"] in plugin(f"entities {NAME} adopt")
        harness.wait_whole(DEADLINE_S)
        return harness.status()["clusterID"]

    spec = manifests[-1]["spec"]
    earlier = {field: spec[field] for field in spec.keys() - {"backup", "restore"}}
    earlier |= {"timeouts": {"failure": "6m"}, "minReadySeconds": 1}
    harness.kubectl.apply(*manifests[:-1])
    release_with_helm(harness, tmp_path, earlier)
    assert add_to_counters(harness) == [1, 2, 3]
    parti(harness, "items", "add", "regions", "eu", "us", "--weight=3")
    parti(harness, "kv", "put", "shop/currency", "EUR")
    saved = contents(harness)
    assert saved[1] == [("eu", 3), ("us", 3)]

    record_property("seconds after adopt", restore_a_file_and_adopt_late(harness, tmp_path))
    release_with_helm(harness, tmp_path, spec)  # Helm must still own its fields
    upgraded = harness.resource()["spec"]
    assert (upgraded["timeouts"]["failure"], "minReadySeconds" in upgraded) == ("7m", False)
    assert contents(harness) == saved
    first_id = harness.status()["clusterID"]
    revision = json.loads(saved[0])["revision"]

    def is_saved():
        found = newest_backup(spec["backup"]["url"])
        return found is not None and found.backup.summary.revision >= revision

    harness.wait("a scheduled backup", is_saved, DEADLINE_S)
    file = newest_backup(spec["backup"]["url"]).address
    assert add_to_counters(harness) == [2, 4, 6]

    harness.kubectl("delete", "namespace", harness.kubectl.namespace, deadline_s=DEADLINE_S)
    harness.kubectl.apply(*manifests)
    second_id = adopt(first_id)
    assert (contents(harness), add_to_counters(harness)) == (saved, [3, 6, 9])

    parti(harness, "kv", "put", "shop/currency", "a mistake")
    plugin(f"restore {NAME} {file} --yes")
    adopt(second_id)
    assert (contents(harness), add_to_counters(harness)) == (saved, [4, 8, 12])
    assert harness.resource()["spec"]["restore"] == spec["restore"]
