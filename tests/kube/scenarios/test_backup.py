"""A cluster is backed up under load, destroyed with its disks, and restored."""

from __future__ import annotations

import json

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


def apply(world, file, **spec):
    """Apply a cluster whose workers record the feed's records in `file`."""
    template = parti_cluster(world.images.app, {})["spec"]["template"]
    worker = template["spec"]["containers"][0]
    worker["args"] = ["tests.kube.app.feed_worker", f"{FOLDER}/{file}", str(PARTITIONS)]
    template["spec"]["containers"] = [worker]
    world.apply(template=template, partitions=PARTITIONS, networkPolicy={"enabled": True}, **spec)


def parti(world, *command):
    """Run a command in the first pod, and return its JSON lines."""
    text = world.kubectl.exec(f"{NAME}-0", "parti", *command, "--output=json", container=SIDECAR)
    return [json.loads(line) for line in text.splitlines()] if "list" in command else []


def contents(world):
    items = parti(world, "items", "list", "regions")
    return parti(world, "kv", "list", "shop/"), [(row["name"], row["weight"]) for row in items]


def committed_positions(world):
    rows = parti(world, "kv", "list", "parti/feeds/")
    found = {int(row["key"].rpartition("/")[2]): json.loads(row["value"]) for row in rows}
    return [int(found.get(each, {}).get("position") or 0) for each in range(PARTITIONS)]


def handled(world, file):
    """Return the positions and epochs that workers recorded, by partition."""
    text = world.kubectl.exec(f"{NAME}-0", "cat", f"{FOLDER}/{file}", container=WORKER)
    rows = [tuple(map(int, line.split())) for line in text.splitlines()]
    return [[row[1:] for row in rows if row[0] == each] for each in range(PARTITIONS)]


@pytest.mark.timeout(900)
def test_a_destroyed_cluster_is_restored_from_its_scheduled_backup(world):
    world.kubectl.apply(BACKUPS)
    apply(world, "old")
    world.wait_whole(DEADLINE_S)
    assert condition(world.resource(), "Encrypted") == "True"
    parti(world, "kv", "put", "shop/currency", "EUR")
    parti(world, "items", "add", "regions", "eu", "us", "--weight=3")
    saved, old_id = contents(world), world.status()["clusterID"]
    assert (len(saved[0]), saved[1]) == (1, [("eu", 3), ("us", 3)])
    committed = committed_positions(world)
    assert min(committed) > 0

    backup = {"schedule": "* * * * *", "claimName": "backups", "keep": 2}
    apply(world, "old", backup=backup)
    world.wait(
        "a backup", lambda: "lastSuccessTime" in world.status().get("backup", {}), DEADLINE_S
    )

    world.kubectl("delete", "particluster", NAME, "--cascade=foreground", deadline_s=DEADLINE_S)
    selector = f"--selector=parti.dev/cluster={NAME}"
    world.kubectl("delete", "pvc", selector, deadline_s=DEADLINE_S)
    assert sorted(world.claims()) == ["backups", "notes"]

    apply(world, "new", restore={"claimName": "backups"})
    world.wait("the bootstrap", lambda: "clusterID" in world.status(), DEADLINE_S)
    world.wait("the roll", lambda: "backups" not in str(world.pods()), DEADLINE_S)
    world.wait("rest", lambda: condition(world.resource(), "Progressing") == "False", DEADLINE_S)
    assert (world.status()["ready"], world.status()["clusterID"] != old_id) == ("3/3", True)
    assert contents(world) == saved
    for before, old, new in zip(
        committed, handled(world, "old"), handled(world, "new"), strict=True
    ):
        assert before < new[0][0] <= max(position for position, _ in old) + 1
        assert min(epoch for _, epoch in new) > max(epoch for _, epoch in old)
