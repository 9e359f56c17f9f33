"""A cluster is backed up under load, destroyed with its disks, and restored.

Its workers write to a fenced database on a volume that outlives the cluster.
"""

import json
from typing import NamedTuple

import pytest

from tests.kube.scenarios.objects import FOLDER, NAME, SIDECAR, WORKER, notes_claim, parti_cluster
from tests.kube.testbed.api import condition

pytestmark = pytest.mark.slow_on_kube
PARTITIONS = 4
DEADLINE_S = 240.0
BACKUPS = {
    **notes_claim(),
    "metadata": {"name": "backups"},
    "spec": {**notes_claim()["spec"], "accessModes": ["ReadWriteOnce"]},
}


class Write(NamedTuple):
    """A worker's attempt to write a record to the database."""

    position: int
    epoch: int
    accepted: int


def apply(harness, file, **spec):
    """Apply a cluster whose workers record the feed's records in `file`."""
    template = parti_cluster(harness.images.app, {})["spec"]["template"]
    worker = template["spec"]["containers"][0]
    worker["args"] = ["tests.kube.app.feed_worker", f"{FOLDER}/{file}", str(PARTITIONS)]
    template["spec"]["containers"] = [worker]
    harness.apply(template=template, partitions=PARTITIONS, networkPolicy={"enabled": True}, **spec)


def parti(harness, *command):
    """Run a command in the first pod, and return its JSON lines."""
    text = harness.kubectl.exec(f"{NAME}-0", "parti", *command, "--output=json", container=SIDECAR)
    return [json.loads(line) for line in text.splitlines()] if "list" in command else []


def contents(harness):
    items = parti(harness, "items", "list", "regions")
    return parti(harness, "kv", "list", "shop/"), [(row["name"], row["weight"]) for row in items]


def committed_positions(harness):
    rows = parti(harness, "kv", "list", "parti/feeds/")
    found = {int(row["key"].rpartition("/")[2]): json.loads(row["value"]) for row in rows}
    return [int(found.get(each, {}).get("position") or 0) for each in range(PARTITIONS)]


def handled(harness, file):
    """Return the writes that workers recorded, by partition."""
    text = harness.kubectl.exec(f"{NAME}-0", "cat", f"{FOLDER}/{file}", container=WORKER)
    rows = [tuple(map(int, line.split())) for line in text.splitlines()]
    return [[Write(*row[1:]) for row in rows if row[0] == each] for each in range(PARTITIONS)]


def destroy(harness):
    """Delete the cluster and its disks."""
    harness.kubectl("delete", "particluster", NAME, "--cascade=foreground", deadline_s=DEADLINE_S)
    selector = f"--selector=parti.dev/cluster={NAME}"
    harness.kubectl("delete", "pvc", selector, deadline_s=DEADLINE_S)
    assert sorted(harness.claims()) == ["backups", "notes"]


def writes_without_restore(harness):
    """Run a new cluster that is not restored from the backup, and return its writes."""
    apply(harness, "fresh", replicas=1)
    harness.wait_whole(DEADLINE_S)
    harness.wait("a write to every partition", lambda: all(handled(harness, "fresh")))
    writes = handled(harness, "fresh")
    destroy(harness)
    return writes


def outcomes(writes):
    """Return, by partition, the set of the database's answers."""
    return [{bool(write.accepted) for write in partition} for partition in writes]


@pytest.mark.timeout(1200)
def test_a_destroyed_cluster_is_restored_from_its_scheduled_backup(harness):
    harness.kubectl.apply(BACKUPS)
    apply(harness, "old")
    harness.wait_whole(DEADLINE_S)
    assert condition(harness.resource(), "Encrypted") == "True"
    parti(harness, "kv", "put", "shop/currency", "EUR")
    parti(harness, "items", "add", "regions", "eu", "us", "--weight=3")
    saved, old_id = contents(harness), harness.status()["clusterID"]
    assert (len(saved[0]), saved[1]) == (1, [("eu", 3), ("us", 3)])
    committed = committed_positions(harness)
    assert min(committed) > 0

    backup = {"schedule": "* * * * *", "claimName": "backups", "keep": 2}
    apply(harness, "rolled", backup=backup)  # the roll raises every partition's epoch
    harness.wait_whole(DEADLINE_S)
    harness.wait(
        "a backup", lambda: "lastSuccessTime" in harness.status().get("backup", {}), DEADLINE_S
    )

    destroy(harness)
    assert outcomes(writes_without_restore(harness)) == [{False}] * PARTITIONS

    apply(harness, "new", restore={"claimName": "backups"})
    harness.wait("the bootstrap", lambda: "clusterID" in harness.status(), DEADLINE_S)
    harness.wait("the roll", lambda: "backups" not in str(harness.pods()), DEADLINE_S)
    harness.wait(
        "rest", lambda: condition(harness.resource(), "Progressing") == "False", DEADLINE_S
    )
    assert (harness.status()["ready"], harness.status()["clusterID"] != old_id) == ("3/3", True)
    assert contents(harness) == saved
    restored = handled(harness, "new")
    assert outcomes(restored) == [{True}] * PARTITIONS
    for before, first, rolled, new in zip(
        committed, handled(harness, "old"), handled(harness, "rolled"), restored, strict=True
    ):
        old = first + rolled
        assert before < new[0].position <= max(write.position for write in old) + 1
        assert min(write.epoch for write in new) > max(write.epoch for write in old)
